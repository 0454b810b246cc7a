//! A streams group (KIP-1071) reads the tiered topic while faults go on. Its members leave or vanish
//! all the time. They commit what they have read, and the next owner of a task continues there.
//!
//! No committed offset moves backwards, which a member that has lost its task would cause.
//! `groups` checks the records.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_client::{Cluster, check, commit_offsets, committed};
use strandline_wire::streams::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};

use crate::direct::{Direct, LATEST, Refusal};
use crate::transactional_client::connect;
use crate::workload::TOPIC;

const GROUP: &str = "streamed";
const PAUSE: Duration = Duration::from_millis(200);
const RECORDS_PER_STEP: i64 = 500;

type Failure = Box<dyn Error + Send + Sync>;

pub trait Observer: Sync {
    fn read(&self, partition: i32, offset: i64, value: &str);
    /// The highest offset whose commit was confirmed.
    fn confirmed(&self, partition: i32) -> i64;
    fn confirm(&self, partition: i32, offset: i64);
    fn complain(&self, complaint: String);
}

pub struct StreamsMember {
    cluster: Arc<Cluster>,
    direct: Direct,
    request: StreamsGroupHeartbeatRequest,
    /// The next offset of each active task that has begun.
    positions: BTreeMap<i32, i64>,
}

impl StreamsMember {
    pub fn new(addresses: Vec<String>, bootstrap: &str) -> Self {
        let id = uuid::Uuid::new_v4().to_string();
        let subtopology = Subtopology {
            id: "0".into(),
            source_topics: vec![TOPIC.into()],
            state_changelog_topics: vec![TopicInfo {
                name: format!("{GROUP}-store-changelog"),
                ..TopicInfo::default()
            }],
            ..Subtopology::default()
        };
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: id.clone(),
            process_id: Some(id),
            rebalance_timeout_ms: 10_000,
            topology: Some(Topology {
                epoch: 0,
                subtopologies: vec![subtopology],
            }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..StreamsGroupHeartbeatRequest::default()
        };
        Self {
            cluster: connect(bootstrap),
            direct: Direct::new(addresses),
            request,
            positions: BTreeMap::new(),
        }
    }

    /// After an error of the group, the member vanishes without leaving.
    pub async fn run(mut self, until: Instant, observer: &impl Observer) -> Result<(), Failure> {
        while Instant::now() < until {
            self.heartbeat().await?;
            for partition in self.active() {
                self.process(partition, observer).await?;
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.request.member_epoch = -1;
        self.heartbeat().await
    }

    fn active(&self) -> Vec<i32> {
        let tasks = self.request.active_tasks.iter().flatten();
        tasks
            .flat_map(|ids: &TaskIds| ids.partitions.clone())
            .collect()
    }

    async fn heartbeat(&mut self) -> Result<(), Failure> {
        let sent = self
            .cluster
            .call_coordinator(GROUP, &self.request, |response| response.error_code);
        let response = sent.await?;
        check(GROUP, response.error_code, None)?;
        self.request.member_epoch = response.member_epoch;
        self.request.topology = None;
        if response.active_tasks.is_some() {
            self.request.active_tasks = response.active_tasks;
            self.request.standby_tasks = response.standby_tasks;
        }
        let active = self.active();
        self.positions
            .retain(|partition, _| active.contains(partition));
        Ok(())
    }

    async fn process(&mut self, partition: i32, observer: &impl Observer) -> Result<(), Failure> {
        let key = (Arc::from(TOPIC), partition);
        let confirmed = observer.confirmed(partition);
        let offsets = committed(&self.cluster, GROUP, None).await?;
        let stored = offsets.get(&key).map_or(0, |found| found.offset);
        if stored < confirmed {
            observer.complain(format!("the streams group's offset of partition {partition} went from {confirmed} back to {stored}"));
        }
        let from = *self.positions.entry(partition).or_insert(stored);
        let Ok((records, end)) = self.read(partition, from).await else {
            return Ok(());
        };
        for (offset, value) in &records {
            observer.read(partition, *offset, value);
        }
        if end > from {
            let member = (self.request.member_id.as_str(), self.request.member_epoch);
            commit_offsets(&self.cluster, GROUP, member, &[(key, end)].into()).await?;
            self.positions.insert(partition, end);
            observer.confirm(partition, end);
        }
        Ok(())
    }

    async fn read(
        &mut self,
        partition: i32,
        from: i64,
    ) -> Result<(Vec<(i64, String)>, i64), Refusal> {
        let topic = self.direct.topic_id(TOPIC).await?;
        // A broker that does not lead passes the turn to the next one.
        let mut end = self.direct.list_offset(TOPIC, partition, LATEST, -1).await;
        for _ in 0..4 {
            if matches!(end, Err(Refusal::Code(_))) {
                end = self.direct.list_offset(TOPIC, partition, LATEST, -1).await;
            }
        }
        let end = end?.min(from + RECORDS_PER_STEP);
        Ok((self.direct.read(topic, partition, from, end).await?, end))
    }
}
