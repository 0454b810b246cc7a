//! Our consumer groups, share groups and streams groups, for `CompareModernGroups.java`. All commands are for the group `g`.
//!
//! | command, behind its time in ms | meaning |
//! |---|---|
//! | `new INTERVAL DELAY STANDBYS` | no topics and no groups; the assignment interval, and two settings of streams groups |
//! | `consumer MEMBER EPOCH INSTANCE TIMEOUT TOPICS ASSIGNOR OWNED` | ConsumerGroupHeartbeat |
//! | `share MEMBER EPOCH TOPICS` | ShareGroupHeartbeat; an initialization that it starts succeeds |
//! | `streams BYTES` | StreamsGroupHeartbeat |
//! | `commit MEMBER EPOCH INSTANCE TOPIC PARTITION` | OffsetCommit |
//! | `topic NAME ID COUNT` | a topic changes; the count 0 deletes it |
//! | `pass` | time passes |
//! | `load RECORDS` | a new coordinator loads this log |
//!
//! The response has the reply and the new records. `-` is null, `.` an empty list, and `ID/NUMBER` a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use strandline_coordinator::consumer::{HeartbeatRequest, Partitions};
use strandline_coordinator::share::ShareHeartbeatRequest;
use strandline_coordinator::streams::StreamsHeartbeatRequest;
use strandline_coordinator::{
    ClusterView, CommitPartition, ConsumerGroupConfig, GroupConfig, GroupCoordinator, LogRecord,
    MemberIdentity, OffsetAndMetadata, Outcome, Reply, Response, ShareGroupConfig,
    StreamsGroupConfig,
};
use strandline_types::{Now, TopicId, TopicIdPartition};
use strandline_wire::flexible::Field;
use strandline_wire::primitive::{Reader, Writer};
use uuid::Uuid;

use crate::groups::{CLIENT, at, bytes, hex};
use crate::{Words, unlimited};

const GROUP: &str = "g";
const CLASSIC: GroupConfig = GroupConfig {
    min_session_timeout_ms: 1,
    max_session_timeout_ms: i32::MAX,
    initial_rebalance_delay_ms: 0,
    max_size: usize::MAX,
    offset_metadata_max_bytes: 0,
    offsets_retention_ms: i64::MAX / 2,
};

#[derive(Clone, Debug, Default)]
struct Cluster {
    version: i64,
    topics: BTreeMap<String, (TopicId, i32)>,
    consumer: ConsumerGroupConfig,
    share: ShareGroupConfig,
    streams: StreamsGroupConfig,
}

impl ClusterView for Cluster {
    fn version(&self) -> i64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topics.get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        let found = self.topics.iter().find(|(_, (own, _))| *own == id);
        found.map(|(name, _)| name.as_str())
    }

    fn config(&self, _: &str) -> ConsumerGroupConfig {
        self.consumer.clone()
    }

    fn share_config(&self, _: &str) -> ShareGroupConfig {
        self.share
    }

    fn streams_config(&self, _: &str) -> StreamsGroupConfig {
        self.streams
    }
}

pub struct OurModernGroups {
    cluster: Cluster,
    coordinator: GroupCoordinator,
    now: Now,
    lines: Vec<String>,
}

impl OurModernGroups {
    pub fn new() -> Self {
        Self {
            cluster: Cluster::default(),
            coordinator: GroupCoordinator::new(CLASSIC, unlimited()),
            now: Now::default(),
            lines: Vec::new(),
        }
    }

    pub fn run(&mut self, command: &str) -> Result<String> {
        let mut words = Words(command.split(' '));
        let until = at(words.number()?);
        while let Some(due) = self
            .coordinator
            .next_deadline()
            .filter(|due| *due <= until.monotonic)
        {
            self.now = at(due.max(self.now.monotonic).get());
            let out = self.coordinator.tick(self.now);
            self.note(out);
        }
        self.now = until;
        let out = match words.text()? {
            "consumer" => self.consumer_heartbeat(&mut words)?,
            "share" => {
                let mut request = ShareHeartbeatRequest::default();
                (request.group, request.client_id, request.client_host) =
                    (GROUP.into(), CLIENT.0.into(), CLIENT.1.into());
                (request.member_id, request.member_epoch, request.topics) =
                    (words.text()?.into(), words.number()?, names(&mut words)?);
                request
                    .validate()
                    .map_err(|error| error.code)
                    .ok()
                    .context("an invalid request")?;
                self.coordinator.share_heartbeat(1, &request, self.now)
            }
            "streams" => {
                let message = Field::read(&mut Reader::new(bytes(words.text()?)?), 0)?;
                let request = StreamsHeartbeatRequest {
                    message,
                    client_id: CLIENT.0.into(),
                    client_host: CLIENT.1.into(),
                };
                request.validate().ok().context("an invalid request")?;
                self.coordinator.streams_heartbeat(1, &request, self.now)
            }
            "commit" => self.commit(&mut words)?,
            other => {
                self.change(other, &mut words)?;
                self.coordinator.tick(self.now)
            }
        };
        self.note(out);
        Ok(std::mem::take(&mut self.lines).join("\t"))
    }

    fn change(&mut self, name: &str, words: &mut Words) -> Result<()> {
        match name {
            "pass" => {}
            "new" => {
                let (interval_ms, mut cluster) = (words.number()?, Cluster::default());
                cluster.consumer.assignment_interval_ms = interval_ms;
                cluster.share.assignment_interval_ms = interval_ms;
                cluster.streams.assignment_interval_ms = interval_ms;
                (
                    cluster.streams.initial_rebalance_delay_ms,
                    cluster.streams.standby_replicas,
                ) = (words.number()?, words.number()?);
                self.cluster = cluster;
                self.lines.clear();
                self.load(&[])?;
            }
            "topic" => {
                self.cluster.version += 1;
                self.cluster.topics.insert(
                    words.text()?.into(),
                    (TopicId(Uuid::from_u128(words.number()?)), words.number()?),
                );
                self.cluster.topics.retain(|_, (_, count)| *count > 0);
                self.coordinator
                    .follow_cluster(Arc::new(self.cluster.clone()));
            }
            "load" => self.load(&words.list()?)?,
            other => bail!("{other} is no command"),
        }
        Ok(())
    }

    fn load(&mut self, records: &[&str]) -> Result<()> {
        self.coordinator = GroupCoordinator::new(CLASSIC, unlimited());
        self.coordinator
            .follow_cluster(Arc::new(self.cluster.clone()));
        for record in records {
            let (key, value) = record.split_once(':').context("no value")?;
            self.coordinator.load_any(
                LogRecord::decode(&bytes(key)?, Some(&bytes(value)?))?,
                self.now,
            );
        }
        self.coordinator.finish_load();
        Ok(())
    }

    fn consumer_heartbeat(&mut self, words: &mut Words) -> Result<Outcome> {
        let mut request = HeartbeatRequest::default();
        (request.group, request.client_id, request.client_host) =
            (GROUP.into(), CLIENT.0.into(), CLIENT.1.into());
        (request.member_id, request.member_epoch, request.instance_id) =
            (words.text()?.into(), words.number()?, words.optional()?);
        request.rebalance_timeout_ms = Some(words.number()?).filter(|ms| *ms >= 0);
        (request.topics, request.assignor) = (names(words)?, words.optional()?);
        let partition = |word: &String| {
            let mut words = Words(word.split('/'));
            Ok(TopicIdPartition {
                topic_id: TopicId(Uuid::from_u128(words.number()?)),
                partition: words.number()?,
            })
        };
        request.owned = names(words)?
            .map(|names| names.iter().map(partition).collect::<Result<_>>())
            .transpose()?;
        request.validate().ok().context("an invalid request")?;
        Ok(self.coordinator.consumer_heartbeat(1, &request, self.now))
    }

    fn commit(&mut self, words: &mut Words) -> Result<Outcome> {
        let member = MemberIdentity {
            member_id: words.text()?.into(),
            generation: words.number()?,
            instance_id: words.optional()?,
        };
        let offset = OffsetAndMetadata {
            offset: 1,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp_ms: self.now.wall_ms,
            expire_timestamp_ms: None,
        };
        let partition = CommitPartition {
            topic: words.text()?.into(),
            partition: words.number()?,
            offset,
        };
        Ok(self
            .coordinator
            .commit_offsets(1, GROUP, &member, vec![partition], self.now))
    }

    /// Commits the records at once.
    fn note(&mut self, out: Outcome) {
        let classic = out
            .replies
            .into_iter()
            .map(|(token, reply)| (token, Response::Classic(reply)));
        let responses: Vec<_> = classic.chain(self.coordinator.take_responses()).collect();
        for append in out.appends {
            for (key, value) in append.log_records() {
                self.lines.push(format!(
                    "record {} {}",
                    hex(&key),
                    value.map_or("-".to_owned(), |value| hex(&value))
                ));
            }
            let next = self.coordinator.committed(append, self.now);
            self.note(next);
        }
        for (_, response) in responses.into_iter().filter(|(token, _)| *token == 1) {
            let reply = self.reply(response);
            self.lines.push(format!("reply {reply}"));
        }
    }

    fn reply(&mut self, response: Response) -> String {
        match response {
            Response::ConsumerHeartbeat(Ok(done)) => {
                format!("0 {} {}", done.member_epoch, show(done.assignment.as_ref()))
            }
            Response::ShareHeartbeat(Ok(done)) => {
                let initialized = done
                    .initialize
                    .map(|initialization| initialization.partitions);
                if let Some(partitions) = &initialized {
                    let out = self
                        .coordinator
                        .share_state_initialized(0, GROUP, partitions);
                    self.note(out);
                }
                format!(
                    "0 {} {} {}",
                    done.member_epoch,
                    show(done.assignment.as_ref()),
                    show(initialized.as_ref())
                )
            }
            Response::StreamsHeartbeat(Ok(done)) => {
                let mut out = Writer::default();
                done.response.write(&mut out, 0);
                let missing: Vec<_> = done
                    .missing_topics
                    .iter()
                    .map(|topic| format!("{}/{}", topic.name, topic.partitions))
                    .collect();
                format!("0 {} [{}]", hex(&out.split()), missing.join(","))
            }
            Response::ConsumerHeartbeat(Err(error))
            | Response::ShareHeartbeat(Err(error))
            | Response::StreamsHeartbeat(Err(error)) => error.code.code().to_string(),
            Response::Classic(Reply::OffsetCommit(codes)) => codes[0].code().to_string(),
            other => format!("{other:?}"),
        }
    }
}

fn names(words: &mut Words) -> Result<Option<BTreeSet<String>>> {
    Ok(words.optional()?.map(|word| {
        word.split(',')
            .filter(|name| *name != ".")
            .map(str::to_owned)
            .collect()
    }))
}

fn show(partitions: Option<&Partitions>) -> String {
    let Some(partitions) = partitions else {
        return "-".to_owned();
    };
    let names: BTreeSet<_> = partitions
        .iter()
        .map(|each| format!("{}/{}", each.topic_id.0.as_u128(), each.partition))
        .collect();
    if names.is_empty() {
        ".".to_owned()
    } else {
        Vec::from_iter(names).join(",")
    }
}
