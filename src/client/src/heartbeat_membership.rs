//! A member of a consumer group (KIP-848). Each poll sends the heartbeat that is due, so a member whose
//! caller stalls is fenced, and joins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use strandline_wire::{ErrorCode, text};

use crate::cluster::Cluster;
use crate::error::{ClientError, check};
use crate::group_member::GroupOptions;
use crate::offsets::{Key, commit_offsets};
use crate::producer::GroupMetadata;

const JOINING_EPOCH: i32 = 0;
const LEAVING_EPOCH: i32 = -1;
/// A static member keeps its partitions until its session ends.
const STATIC_LEAVING_EPOCH: i32 = -2;
/// The heartbeat interval of a member without partitions.
const EAGER_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct HeartbeatMembership {
    cluster: Arc<Cluster>,
    /// Has the group, the identity, the subscription, the epoch and the partitions that the member owns.
    request: m::ConsumerGroupHeartbeatRequest,
    /// The newest assignment of the coordinator.
    target: Vec<TopicPartitions>,
    has_changed: bool,
    next_heartbeat: Instant,
}

impl HeartbeatMembership {
    pub fn new(
        cluster: Arc<Cluster>,
        group: &str,
        rebalance_timeout: Duration,
        options: &GroupOptions,
    ) -> Self {
        let request = m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(m::GroupId(text(group)))
            .with_member_id(text(format!("{:032x}", rand::random::<u128>())))
            .with_instance_id(options.instance_id.as_ref().map(text))
            .with_server_assignor(options.remote_assignor.as_ref().map(text))
            .with_rebalance_timeout_ms(rebalance_timeout.as_millis().try_into().unwrap_or(i32::MAX))
            .with_topic_partitions(Some(Vec::new()));
        Self {
            cluster,
            request,
            target: Vec::new(),
            has_changed: true,
            next_heartbeat: Instant::now(),
        }
    }

    pub fn resubscribe(&mut self, topics: &[String]) {
        let names = topics.iter().map(|name| m::TopicName(text(name)));
        self.request.subscribed_topic_names = Some(names.collect());
        self.next_heartbeat = Instant::now();
    }

    pub fn metadata(&self) -> GroupMetadata {
        GroupMetadata {
            group_id: self.request.group_id.to_string(),
            generation: self.request.member_epoch,
            member_id: self.request.member_id.to_string(),
            instance_id: self.request.instance_id.as_ref().map(ToString::to_string),
        }
    }

    pub async fn must_join(&mut self) -> Result<bool, ClientError> {
        if self.next_heartbeat <= Instant::now() {
            self.heartbeat().await?;
        }
        Ok(self.has_changed)
    }

    /// Takes the newest assignment. The next heartbeat acknowledges it.
    pub async fn join(&mut self) -> Result<Vec<Key>, ClientError> {
        let names = self.request.subscribed_topic_names.iter().flatten();
        let names: Vec<_> = names.map(|name| name.to_string()).collect();
        let topics = self.cluster.metadata_creating(&names).await?.topics;
        let mut keys = Vec::new();
        let mut owned = self.target.clone();
        owned.retain(|assigned| {
            let topic = topics
                .iter()
                .find(|topic| topic.topic_id == assigned.topic_id);
            let Some(name) = topic.and_then(|topic| topic.name.as_ref()) else {
                return false;
            };
            keys.extend(
                assigned
                    .partitions
                    .iter()
                    .map(|index| (name.as_str().into(), *index)),
            );
            true
        });
        self.request.topic_partitions = Some(owned);
        self.has_changed = false;
        self.next_heartbeat = self.next_heartbeat.min(Instant::now() + EAGER_INTERVAL);
        Ok(keys)
    }

    pub async fn commit(&mut self, offsets: &BTreeMap<Key, i64>) -> Result<(), ClientError> {
        let request = &self.request;
        let member = (&*request.member_id, request.member_epoch);
        let committed = commit_offsets(&self.cluster, &request.group_id, member, offsets).await;
        match committed.as_ref().err().and_then(ClientError::code) {
            Some(ErrorCode::UnknownMemberId | ErrorCode::StaleMemberEpoch) => {
                self.start_over();
                Ok(())
            }
            _ => committed,
        }
    }

    pub async fn leave(&mut self) -> Result<(), ClientError> {
        if self.request.member_epoch == JOINING_EPOCH {
            return Ok(());
        }
        let is_static = self.request.instance_id.is_some();
        self.request.member_epoch = if is_static {
            STATIC_LEAVING_EPOCH
        } else {
            LEAVING_EPOCH
        };
        self.heartbeat().await
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let group = self.request.group_id.clone();
        let calling = self
            .cluster
            .call_coordinator(&group, &self.request, |response| response.error_code);
        let response = calling.await?;
        if let Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) =
            ErrorCode::from_code(response.error_code)
        {
            self.start_over();
            return Ok(());
        }
        check(&group, response.error_code, response.error_message.as_ref())?;
        self.request.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter().map(|topic| {
                TopicPartitions::default()
                    .with_topic_id(topic.topic_id)
                    .with_partitions(topic.partitions)
            });
            self.target = topics.collect();
        }
        self.has_changed |= self.request.topic_partitions.as_ref() != Some(&self.target);
        let mut interval =
            Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0));
        if self.target.is_empty() {
            interval = interval.min(EAGER_INTERVAL);
        }
        self.next_heartbeat = Instant::now() + interval;
        Ok(())
    }

    /// A fenced member has lost its partitions.
    fn start_over(&mut self) {
        self.request.member_epoch = JOINING_EPOCH;
        self.request.topic_partitions = Some(Vec::new());
        self.target.clear();
        self.has_changed = true;
        self.next_heartbeat = Instant::now();
    }
}
