//! A member of a share group (KIP-932) that acknowledges each record explicitly.
//!
//! Heartbeats are sent by [`ShareConsumer::poll`], so a member that does not poll leaves its group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kafka_protocol::messages as m;
use strandline_types::{TopicId, TopicIdPartition};
use strandline_wire::batch::{Records, TimestampType, split_batches, verify_crc};
use strandline_wire::share::{
    AcknowledgeType, AcknowledgementBatch, CLOSING_EPOCH, FetchedPartition, OPENING_EPOCH,
    PartitionAcknowledgements, RECORD_LIMIT, ShareAcknowledgeRequest, ShareFetchRequest, TopicData,
    next_session_epoch,
};
use strandline_wire::{ErrorCode, text};

use crate::cluster::Cluster;
use crate::consumer::Consumed;
use crate::error::{ClientError, check};

const MAX_BYTES: i32 = 50 << 20;
/// After an error that passes.
const BACK_OFF: Duration = Duration::from_millis(100);

/// A record that the member holds until it acknowledges it.
#[non_exhaustive]
pub struct Acquired {
    pub consumed: Consumed,
    pub delivery_count: i16,
    pub leader_epoch: i32,
    broker: i32,
    partition: TopicIdPartition,
}

#[derive(Default)]
struct Session {
    next_epoch: i32,
    partitions: BTreeSet<TopicIdPartition>,
    acknowledgements: BTreeMap<(TopicIdPartition, i64), AcknowledgeType>,
}

pub struct ShareConsumer {
    cluster: Arc<Cluster>,
    group: String,
    member_id: String,
    topics: Vec<String>,
    member_epoch: i32,
    next_heartbeat: Instant,
    assigned: BTreeSet<TopicIdPartition>,
    /// The topic's name and the leader of each partition; `None` when they must be read again.
    leaders: Option<BTreeMap<TopicIdPartition, (Arc<str>, i32)>>,
    sessions: BTreeMap<i32, Session>,
    had_records: bool,
}

impl ShareConsumer {
    /// `member_id` must be new, and at most 36 characters long.
    pub fn new(cluster: Arc<Cluster>, group: &str, member_id: String, topics: &[String]) -> Self {
        Self {
            cluster,
            group: group.to_owned(),
            member_id,
            topics: topics.to_vec(),
            member_epoch: 0,
            next_heartbeat: Instant::now(),
            assigned: BTreeSet::new(),
            leaders: None,
            sessions: BTreeMap::new(),
            had_records: false,
        }
    }

    /// Acquires up to `max_records` from each broker. Call [`Self::commit`] before the next poll.
    pub async fn poll(
        &mut self,
        max_records: i32,
        max_wait: Duration,
    ) -> Result<Vec<Acquired>, ClientError> {
        if self.next_heartbeat <= Instant::now() {
            self.heartbeat().await?;
        }
        let leaders = match self.leaders.take() {
            Some(leaders) => leaders,
            None => self.find_leaders().await?,
        };
        // A broker without records must not delay one that has more.
        let max_wait_ms = if self.had_records {
            0
        } else {
            max_wait.as_millis() as i32
        };
        let requests = self.requests(&leaders, max_records, max_wait_ms);
        let responses = join_all(
            requests
                .iter()
                .map(|(broker, request)| self.cluster.call_broker(*broker, request)),
        )
        .await;
        let (mut records, mut is_current) = (Vec::new(), true);
        for (broker, response) in requests.keys().zip(responses) {
            let response = response.and_then(|r| {
                check(
                    &self.group,
                    r.error_code,
                    r.error_message.clone().map(text).as_ref(),
                )
                .map(|()| r)
            });
            let Some(response) = unless_retriable(response)? else {
                self.sessions.remove(broker);
                is_current = false;
                continue;
            };
            for (partition, fetched) in TopicData::flatten(response.topics, |entry| entry.partition)
            {
                let Some((topic, _)) = leaders.get(&partition) else {
                    continue;
                };
                let checked = check(
                    topic,
                    fetched.error_code,
                    fetched.error_message.clone().map(text).as_ref(),
                );
                is_current &= unless_retriable(checked)?.is_some();
                self.take(*broker, partition, topic, &fetched, &mut records)?;
            }
        }
        self.had_records = !records.is_empty();
        self.leaders =
            Some(leaders).filter(|leaders| is_current && leaders.len() == self.assigned.len());
        if !self.had_records && (requests.is_empty() || !is_current) {
            tokio::time::sleep(BACK_OFF).await;
        }
        Ok(records)
    }

    pub fn acknowledge(&mut self, record: &Acquired, kind: AcknowledgeType) {
        let session = self.sessions.entry(record.broker).or_default();
        session
            .acknowledgements
            .insert((record.partition, record.consumed.record.offset), kind);
    }

    /// Sends the acknowledgements. After an error, some of their records may be delivered again.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        let pending = self
            .sessions
            .iter_mut()
            .filter(|(_, session)| !session.acknowledgements.is_empty());
        let requests = pending.map(|(broker, session)| {
            (
                *broker,
                session.use_epoch(),
                session.take_acknowledgements(),
            )
        });
        let requests = requests.collect();
        self.send_acknowledgements(requests).await
    }

    /// Commits, releases the other records, and leaves the group.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let open = self
            .sessions
            .iter_mut()
            .filter(|(_, session)| session.next_epoch != OPENING_EPOCH);
        let requests = open
            .map(|(broker, session)| (*broker, CLOSING_EPOCH, session.take_acknowledgements()))
            .collect();
        let closed = self.send_acknowledgements(requests).await;
        if self.member_epoch > 0 {
            self.member_epoch = -1;
            self.heartbeat().await?;
        }
        closed
    }

    async fn send_acknowledgements(
        &self,
        each: Vec<(i32, i32, Vec<TopicData<PartitionAcknowledgements>>)>,
    ) -> Result<(), ClientError> {
        let sent = each
            .into_iter()
            .map(|(broker, session_epoch, topics)| async move {
                let (group_id, member_id) =
                    (Some(self.group.clone()), Some(self.member_id.clone()));
                let request = ShareAcknowledgeRequest {
                    group_id,
                    member_id,
                    session_epoch,
                    is_renew_ack: false,
                    topics,
                };
                let response = self.cluster.call_broker(broker, &request).await?;
                check(
                    &self.group,
                    response.error_code,
                    response.error_message.map(text).as_ref(),
                )?;
                let mut partitions = response
                    .topics
                    .into_iter()
                    .flat_map(|topic| topic.partitions);
                partitions.try_for_each(|each| {
                    check(
                        &self.group,
                        each.error_code,
                        each.error_message.map(text).as_ref(),
                    )
                })
            });
        join_all(sent).await.into_iter().collect()
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let topics = self.topics.iter().map(|name| m::TopicName(text(name)));
        let request = m::ShareGroupHeartbeatRequest::default()
            .with_group_id(m::GroupId(text(&self.group)))
            .with_member_id(text(&self.member_id))
            .with_member_epoch(self.member_epoch)
            .with_subscribed_topic_names(Some(topics.collect()));
        let response = self
            .cluster
            .call_coordinator(&self.group, &request, |response| response.error_code)
            .await?;
        if let Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) =
            ErrorCode::from_code(response.error_code)
        {
            self.member_epoch = 0;
            return Ok(());
        }
        check(
            &self.group,
            response.error_code,
            response.error_message.as_ref(),
        )?;
        let topics = response
            .assignment
            .into_iter()
            .flat_map(|assignment| assignment.topic_partitions);
        let topics = topics.map(|topic| TopicData {
            topic_id: topic.topic_id,
            partitions: topic.partitions,
        });
        let assigned = TopicData::flatten(topics.collect(), |index| *index)
            .map(|(partition, _)| partition)
            .collect();
        if assigned != self.assigned {
            (self.assigned, self.leaders) = (assigned, None);
        }
        self.member_epoch = response.member_epoch;
        // A member without partitions asks sooner, because the next assignment is at most a second away.
        let interval_ms = if self.assigned.is_empty() {
            response.heartbeat_interval_ms.min(500)
        } else {
            response.heartbeat_interval_ms
        };
        self.next_heartbeat = Instant::now() + Duration::from_millis(interval_ms.max(0) as u64);
        Ok(())
    }

    async fn find_leaders(
        &self,
    ) -> Result<BTreeMap<TopicIdPartition, (Arc<str>, i32)>, ClientError> {
        let mut leaders = BTreeMap::new();
        for topic in self.cluster.metadata(Some(&self.topics)).await?.topics {
            let name: Arc<str> = topic.name.as_ref().map_or("", |name| name.as_str()).into();
            for each in topic.partitions.iter().filter(|each| each.leader_id.0 >= 0) {
                let partition = TopicIdPartition {
                    topic_id: TopicId(topic.topic_id),
                    partition: each.partition_index,
                };
                leaders.extend(
                    self.assigned
                        .contains(&partition)
                        .then(|| (partition, (name.clone(), each.leader_id.0))),
                );
            }
        }
        Ok(leaders)
    }

    fn requests(
        &mut self,
        leaders: &BTreeMap<TopicIdPartition, (Arc<str>, i32)>,
        max_records: i32,
        max_wait_ms: i32,
    ) -> BTreeMap<i32, ShareFetchRequest> {
        let mut wanted: BTreeMap<i32, BTreeSet<TopicIdPartition>> = BTreeMap::new();
        for (partition, (_, leader)) in leaders {
            wanted.entry(*leader).or_default().insert(*partition);
        }
        let requests = wanted.into_iter().map(|(broker, partitions)| {
            let session = self.sessions.entry(broker).or_default();
            let added = partitions.difference(&session.partitions);
            let added = added.map(|each| {
                (
                    each.topic_id,
                    PartitionAcknowledgements {
                        partition: each.partition,
                        batches: Vec::new(),
                    },
                )
            });
            let forgotten = session
                .partitions
                .difference(&partitions)
                .map(|each| (each.topic_id, each.partition));
            let request = ShareFetchRequest {
                group_id: Some(self.group.clone()),
                member_id: Some(self.member_id.clone()),
                max_wait_ms,
                min_bytes: 1,
                max_bytes: MAX_BYTES,
                max_records,
                batch_size: max_records,
                acquire_mode: RECORD_LIMIT,
                is_renew_ack: false,
                topics: TopicData::group(added),
                forgotten: TopicData::group(forgotten),
                session_epoch: session.use_epoch(),
            };
            session.partitions = partitions;
            (broker, request)
        });
        requests.collect()
    }

    /// Adds the acquired records to `records`, and acknowledges the offsets without one as gaps.
    fn take(
        &mut self,
        broker: i32,
        partition: TopicIdPartition,
        topic: &Arc<str>,
        fetched: &FetchedPartition,
        records: &mut Vec<Acquired>,
    ) -> Result<(), ClientError> {
        let corrupt = |error: &dyn std::fmt::Display| ClientError::Decode {
            address: format!("{topic}-{}", partition.partition),
            reason: error.to_string(),
        };
        let counts = fetched.acquired.iter().flat_map(|run| {
            (run.first_offset..=run.last_offset).map(|offset| (offset, run.delivery_count))
        });
        let (mut counts, bytes) = (
            counts.collect::<BTreeMap<_, _>>(),
            fetched.records.clone().unwrap_or_default(),
        );
        for found in split_batches(&bytes) {
            let (at, header) = found.map_err(|error| corrupt(&error))?;
            let batch = bytes.get(at..at + header.size()).unwrap_or_default();
            verify_crc(&header, batch).map_err(|error| corrupt(&error))?;
            let mut each = Records::new(header, batch).map_err(|error| corrupt(&error))?;
            while let Some(record) = each
                .next_record()
                .map_err(|error| corrupt(&error))?
                .filter(|_| !header.is_control())
            {
                if let Some(delivery_count) = counts.remove(&record.offset) {
                    let log_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
                    let consumed = Consumed {
                        topic: topic.clone(),
                        partition: partition.partition,
                        log_append_time,
                        record,
                    };
                    records.push(Acquired {
                        consumed,
                        delivery_count,
                        leader_epoch: header.partition_leader_epoch,
                        broker,
                        partition,
                    });
                }
            }
        }
        let gaps = counts
            .into_keys()
            .map(|offset| ((partition, offset), AcknowledgeType::Gap));
        self.sessions
            .entry(broker)
            .or_default()
            .acknowledgements
            .extend(gaps);
        Ok(())
    }
}

impl Session {
    fn use_epoch(&mut self) -> i32 {
        let epoch = self.next_epoch;
        self.next_epoch = next_session_epoch(epoch);
        epoch
    }

    fn take_acknowledgements(&mut self) -> Vec<TopicData<PartitionAcknowledgements>> {
        let mut partitions: BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>> = BTreeMap::new();
        for ((partition, offset), kind) in std::mem::take(&mut self.acknowledgements) {
            let batches = partitions.entry(partition).or_default();
            match batches.last_mut() {
                Some(last)
                    if last.last_offset + 1 == offset && last.acknowledge_types == [kind as i8] =>
                {
                    last.last_offset = offset;
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset: offset,
                    last_offset: offset,
                    acknowledge_types: vec![kind as i8],
                }),
            }
        }
        let entries = partitions.into_iter().map(|(each, batches)| {
            (
                each.topic_id,
                PartitionAcknowledgements {
                    partition: each.partition,
                    batches,
                },
            )
        });
        TopicData::group(entries)
    }
}

/// `None` for an error that a later poll may not have.
fn unless_retriable<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.is_retriable() && error.code() != Some(ErrorCode::CorruptMessage) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}
