//! A consumer's fetches: one is in flight to each leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use strandline_wire::batch::{Records, TimestampType, split_batches, verify_crc};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::{ErrorCode, text};

use super::{Consumed, Consumer, OffsetReset, RETRY};
use crate::error::{ClientError, check};
use crate::offsets::Key;

/// Newest version that names topics, not ids.
const FETCH_VERSION: i16 = 12;

pub(super) struct Fetched {
    pub leader: i32,
    pub assignment: u64,
    pub asked: Vec<Key>,
    pub answer: Result<m::FetchResponse, ClientError>,
}

impl Consumer {
    /// Sends a fetch to every leader that has none outstanding.
    pub(super) fn send_fetches(&mut self) {
        let now = Instant::now();
        let mut by_leader: BTreeMap<i32, Vec<Key>> = BTreeMap::new();
        for (key, position) in &self.positions {
            let idle = !position.busy && position.not_before <= now;
            if idle && position.offset.is_some() && position.leader >= 0 {
                by_leader
                    .entry(position.leader)
                    .or_default()
                    .push(key.clone());
            }
        }
        for (leader, keys) in by_leader {
            if self.busy.contains(&leader) {
                continue;
            }
            let mut topics: BTreeMap<Arc<str>, Vec<FetchPartition>> = BTreeMap::new();
            for key in &keys {
                let position = self.positions.get_mut(key).expect("it is known");
                position.busy = true;
                let asked = FetchPartition::default()
                    .with_partition(key.1)
                    .with_current_leader_epoch(-1)
                    .with_fetch_offset(position.offset.unwrap_or(0))
                    .with_partition_max_bytes(self.options.max_partition_bytes);
                topics.entry(key.0.clone()).or_default().push(asked);
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                FetchTopic::default()
                    .with_topic(m::TopicName(text(&*name)))
                    .with_partitions(partitions)
            });
            let request = m::FetchRequest::default()
                .with_replica_id(m::BrokerId(-1))
                .with_max_wait_ms(self.options.max_wait.as_millis() as i32)
                .with_min_bytes(self.options.min_bytes)
                .with_max_bytes(self.options.max_bytes)
                .with_isolation_level(i8::from(self.options.read_committed))
                .with_session_epoch(-1)
                .with_topics(topics.collect())
                .with_rack_id(text(&self.options.rack));
            let cluster = self.cluster.clone();
            let limit = self.options.max_wait + cluster.options.request_timeout;
            let assignment = self.assignment;
            self.busy.insert(leader);
            self.fetches.spawn(async move {
                let asking = async {
                    let channel = cluster.broker(leader).await?;
                    let version = channel.version_of::<m::FetchRequest>()?.min(FETCH_VERSION);
                    channel.call_version(&request, version, limit).await
                };
                Fetched {
                    leader,
                    assignment,
                    answer: asking.await,
                    asked: keys,
                }
            });
        }
    }

    pub(super) async fn take(&mut self, fetched: Fetched) -> Result<(), ClientError> {
        self.busy.remove(&fetched.leader);
        if fetched.assignment != self.assignment {
            return Ok(());
        }
        let later = Instant::now() + RETRY;
        for key in &fetched.asked {
            if let Some(position) = self.positions.get_mut(key) {
                position.busy = false;
            }
        }
        let answer = match fetched.answer {
            Ok(answer) if answer.error_code == 0 => answer,
            Ok(answer) => {
                check("fetch", answer.error_code, None)?;
                return Ok(());
            }
            Err(error) if error.is_retriable() => {
                for key in &fetched.asked {
                    if let Some(position) = self.positions.get_mut(key) {
                        position.leader = -1;
                        position.not_before = later;
                    }
                }
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        for topic in answer.responses {
            let name: Arc<str> = topic.topic.as_str().into();
            for data in topic.partitions {
                let key = (name.clone(), data.partition_index);
                let Some(position) = self.positions.get_mut(&key) else {
                    continue;
                };
                match ErrorCode::from_code(data.error_code) {
                    Some(ErrorCode::None) if data.preferred_read_replica.0 >= 0 => {
                        position.leader = data.preferred_read_replica.0;
                        position.is_on_follower = true;
                    }
                    // Only the leader knows whether the offset exists.
                    Some(ErrorCode::OffsetOutOfRange) if position.is_on_follower => {
                        position.leader = -1;
                        position.not_before = later;
                    }
                    Some(ErrorCode::None) => self.take_records(&key, data)?,
                    Some(ErrorCode::OffsetOutOfRange) => {
                        let reset = self.options.reset;
                        if reset == OffsetReset::None {
                            check(&format!("{}-{}", key.0, key.1), data.error_code, None)?;
                        }
                        position.begin = if reset == OffsetReset::Earliest {
                            EARLIEST
                        } else {
                            LATEST
                        };
                        position.offset = None;
                    }
                    Some(code) if code.is_retriable() => {
                        position.leader = -1;
                        position.not_before = later;
                    }
                    _ => check(&format!("{}-{}", key.0, key.1), data.error_code, None)?,
                }
            }
        }
        Ok(())
    }

    pub(super) fn take_records(
        &mut self,
        key: &Key,
        data: m::fetch_response::PartitionData,
    ) -> Result<(), ClientError> {
        let position = self.positions.get_mut(key).expect("it is known");
        let from = position.offset.unwrap_or(0);
        let bytes = data.records.unwrap_or_default();
        let damaged = |e: &dyn std::fmt::Display| ClientError::Decode {
            address: format!("{}-{}", key.0, key.1),
            reason: e.to_string(),
        };
        if self.options.read_committed {
            let aborted = self.aborted.entry(key.clone()).or_default();
            aborted.learn(&data.aborted_transactions.unwrap_or_default());
        }
        for found in split_batches(&bytes) {
            let (at, header) = found.map_err(|e| damaged(&e))?;
            let batch = &bytes[at..at + header.size()];
            if self.options.check_crcs {
                verify_crc(&header, batch).map_err(|e| damaged(&e))?;
            }
            let end = header.end_offset().max(position.offset.unwrap_or(0));
            position.offset = Some(end);
            self.passed.insert(key.clone(), end);
            let epochs = self.epochs.entry(key.clone()).or_default();
            let known = epochs.range(..=header.base_offset).next_back();
            if known.is_none_or(|(_, epoch)| *epoch != header.partition_leader_epoch) {
                epochs.insert(header.base_offset, header.partition_leader_epoch);
            }
            let mut records = Records::new(header, batch).map_err(|e| damaged(&e))?;
            let hidden = self
                .aborted
                .get_mut(key)
                .is_some_and(|aborted| aborted.hides(&header, &mut records));
            if hidden || header.is_control() {
                continue;
            }
            let log_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
            while let Some(record) = records.next_record().map_err(|e| damaged(&e))? {
                if record.offset >= from {
                    self.ready.push_back(Consumed {
                        topic: key.0.clone(),
                        partition: key.1,
                        log_append_time,
                        record,
                    });
                }
            }
        }
        Ok(())
    }
}
