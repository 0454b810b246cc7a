//! One fetch from one broker of the source, and the appends of its records. The fetch overlaps the
//! replication of the round before.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::{Channel, check};
use strandline_metadata::link::Mirror;
use strandline_node::limits::throttle::Throttle;
use strandline_node::runtime::clock::now_ms;
use strandline_types::{Offset, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::{ErrorCode, text};
use uuid::Uuid;

use crate::Links;
use crate::copier::{Copier, Fault, Rules};
use crate::fetcher::RETRY;
use crate::slot::{MIN_LAG_LIMIT_MS, Slot, history_end, lag_limit_ms, lag_limit_of};
use crate::source::{REQUEST_TIMEOUT, Source, SourceLeader, describe};

/// The first version that names topics by id.
const BY_ID: i16 = 13;
const MAX_WAIT_MS: i32 = 300;
const PARTITION_BYTES: usize = 4 << 20;
/// A fetch names all its partitions, so a round with few bytes lasts this long for each of them.
const TIME_PER_PARTITION: Duration = Duration::from_micros(100);
const SMALL_RESPONSE_BYTES: usize = 1 << 20;
/// Longer waits for followers would delay the other partitions.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A replaced leader of the source may report too low an end for a while.
const TRUNCATION_CONFIRMED_AFTER: Duration = Duration::from_secs(4);

pub(crate) struct Round {
    pub links: Arc<Links>,
    pub source: Arc<Source>,
    pub throttle: Arc<Throttle>,
    pub max_bytes: usize,
    pub broker: i32,
    pub channel: Option<Channel>,
    pub slots: Vec<Slot>,
}

/// A topic as a response names it, and a partition.
type Place = (Uuid, String, i32);

impl Round {
    pub async fn run(mut self) -> Self {
        while let Some(pause) = self.throttle.wait(Instant::now()) {
            tokio::time::sleep(pause).await;
        }
        let began = Instant::now();
        let asked_ms = now_ms();
        let mut responses = match self.fetch().await {
            Ok(responses) => responses,
            Err(problem) => {
                self.channel = None;
                self.slots
                    .iter_mut()
                    .for_each(|slot| slot.lose_leader(problem.clone(), RETRY));
                return self;
            }
        };
        let size = |data: &PartitionData| data.records.as_ref().map_or(0, bytes::Bytes::len);
        let bytes: usize = responses.iter().flatten().map(size).sum();
        self.throttle.spend(bytes);
        let bounds = self.bounds_of_rejected(&responses).await;
        let links = &*self.links;
        let source = &*self.source;
        let steps = self
            .slots
            .iter_mut()
            .zip(&mut responses)
            .map(|(slot, data)| {
                let bounds = bounds.get(&slot.partition.topic_partition).cloned();
                step(links, source, slot, data.take(), bounds, asked_ms)
            });
        join_all(steps).await;
        if bytes < SMALL_RESPONSE_BYTES {
            let shortest = TIME_PER_PARTITION.saturating_mul(self.slots.len() as u32 + 20);
            tokio::time::sleep(shortest.saturating_sub(began.elapsed())).await;
        }
        self
    }

    /// One response for each slot.
    async fn fetch(&mut self) -> Result<Vec<Option<PartitionData>>, String> {
        let channel = if let Some(open) = self.channel.clone().filter(|open| !open.is_closed()) {
            open
        } else {
            self.slots
                .iter_mut()
                .flat_map(|slot| &mut slot.copier)
                .for_each(Copier::doubt);
            self.channel
                .insert(self.source.connect(self.broker).await?)
                .clone()
        };
        // Kafka fills a response in the order of its request.
        self.slots.sort_by_key(|slot| slot.served);
        let id_of = |slot: &Slot| {
            slot.partition
                .mirror()
                .map_or(Uuid::nil(), |m| m.source_topic_id.0)
        };
        let has_ids = self.slots.iter().all(|slot| !id_of(slot).is_nil());
        let version = channel.version_of::<m::FetchRequest>().map_err(describe)?;
        let version = version.min(if has_ids { BY_ID } else { BY_ID - 1 });
        let mut places: Vec<Place> = Vec::new();
        let mut topics: Vec<FetchTopic> = Vec::new();
        for slot in &self.slots {
            let TopicPartition { topic, partition } = &slot.partition.topic_partition;
            let (id, name) = if version == BY_ID {
                (id_of(slot), "")
            } else {
                (Uuid::nil(), &**topic)
            };
            let wanted = FetchPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(slot.source.map_or(-1, |leader| leader.epoch))
                .with_fetch_offset(slot.copier.as_ref().map_or(0, Copier::fetch_offset))
                .with_partition_max_bytes(PARTITION_BYTES as i32);
            match topics
                .last_mut()
                .filter(|last| (last.topic_id, last.topic.as_str()) == (id, name))
            {
                Some(last) => last.partitions.push(wanted),
                None => topics.push(
                    FetchTopic::default()
                        .with_topic_id(id)
                        .with_topic(m::TopicName(text(name)))
                        .with_partitions(vec![wanted]),
                ),
            }
            places.push((id, name.to_owned(), *partition));
        }
        let request = m::FetchRequest::default()
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(self.max_bytes as i32)
            .with_topics(topics);
        let response = channel
            .call_version(&request, version, REQUEST_TIMEOUT)
            .await
            .map_err(describe)?;
        check("the source", response.error_code, None).map_err(describe)?;
        // The source mutes the connection for this time.
        let throttled = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        if !throttled.is_zero() {
            tokio::time::sleep(throttled.min(REQUEST_TIMEOUT)).await;
        }
        let mut found = HashMap::new();
        for topic in response.responses {
            let place = |data: &PartitionData| {
                (
                    topic.topic_id,
                    topic.topic.to_string(),
                    data.partition_index,
                )
            };
            found.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|data| (place(&data), data)),
            );
        }
        Ok(places
            .iter()
            .map(|place| found.remove_entry(place).map(|(_, data)| data))
            .collect())
    }

    /// The source's offsets in the partitions whose fetch offset is out of range.
    async fn bounds_of_rejected(
        &self,
        responses: &[Option<PartitionData>],
    ) -> HashMap<TopicPartition, std::ops::Range<Offset>> {
        let rejected = self.slots.iter().zip(responses).filter_map(|(slot, data)| {
            let is_rejected = data.as_ref()?.error_code == ErrorCode::OffsetOutOfRange.code();
            let leader = slot.source.filter(|_| is_rejected)?;
            Some((slot.partition.topic_partition.clone(), leader))
        });
        let rejected: Vec<(TopicPartition, SourceLeader)> = rejected.collect();
        let starts = self.source.offsets(rejected.clone(), EARLIEST).await;
        let ends = self.source.offsets(rejected, LATEST).await;
        let both = |(name, start)| ends.get(&name).map(|end| (name, start..*end));
        starts.into_iter().filter_map(both).collect()
    }
}

async fn step(
    links: &Links,
    source: &Source,
    slot: &mut Slot,
    data: Option<PartitionData>,
    bounds: Option<std::ops::Range<Offset>>,
    asked_ms: i64,
) {
    let (Some(mirror), Some(copier)) = (slot.partition.mirror(), &mut slot.copier) else {
        return;
    };
    let Some(data) = data else {
        return slot.lose_leader("the source's response lacks the partition".into(), RETRY);
    };
    let result = match (check("the source", data.error_code, None), bounds) {
        (Ok(()), _) => copy(links, source, slot, &mirror, data, asked_ms).await,
        (Err(_), Some(bounds)) => copier.out_of_range(bounds),
        (Err(error), None) => {
            let pause = if error.is_retriable() {
                Duration::ZERO
            } else {
                RETRY
            };
            return slot.lose_leader(describe(error), pause);
        }
    };
    let Err(fault) = result else {
        return slot.out_of_range_since = None;
    };
    let is_final = match fault {
        Fault::Unusable(..) => false,
        Fault::Truncated(..) => {
            slot.out_of_range_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                >= TRUNCATION_CONFIRMED_AFTER
        }
        Fault::Differs(_) | Fault::Lost(_) | Fault::Outdated(_) => true,
    };
    slot.lose_leader(fault.to_string(), RETRY);
    if is_final {
        let name = &slot.partition.topic_partition;
        let mut reason = format!("partition {}: {fault}", name.partition);
        if matches!(fault, Fault::Outdated(_)) {
            reason += &known_lag(mirror.caught_up_ms, slot.progress.caught_up_ms, asked_ms);
        }
        links.fail(mirror.topic_id, &name.topic, reason).await;
    }
}

/// A leader that has never been caught up knows only an upper bound of the lag.
fn known_lag(committed_ms: i64, own_ms: i64, asked_ms: i64) -> String {
    let lag_ms = asked_ms.saturating_sub(committed_ms.max(own_ms));
    let doubt = if own_ms == 0 {
        ". The real lag may have been shorter: after a restart, an election or a pause, a leader knows only the last committed time"
    } else {
        ""
    };
    format!(
        ". The mirror is last known to have been caught up {lag_ms} ms ago, which is longer than delete.retention.ms{doubt}"
    )
}

async fn copy(
    links: &Links,
    source: &Source,
    slot: &mut Slot,
    mirror: &Mirror,
    data: PartitionData,
    asked_ms: i64,
) -> Result<(), Fault> {
    let records = data.records.unwrap_or_default();
    slot.progress.source_end = Some(data.high_watermark);
    if !records.is_empty() {
        slot.served = Instant::now();
        if let Some(commit) = &mut slot.commit
            && tokio::time::timeout(COMMIT_TIMEOUT, commit).await.is_err()
        {
            slot.defer(
                "the copy waits for the mirror's followers".into(),
                COMMIT_TIMEOUT,
            );
            return Ok(());
        }
        slot.commit = None;
    }
    if let Some(obstacle) = links.obstacle(&slot.partition) {
        slot.defer(obstacle.into(), Duration::ZERO);
        return Ok(());
    }
    let Some(copier) = &mut slot.copier else {
        return Ok(());
    };
    let config = slot.partition.config();
    let lag_limit_ms = match lag_limit_ms(mirror) {
        None if copier.meets_gap(&records) => {
            match current_lag_limit_ms(source, &slot.partition.topic_partition.topic).await {
                Ok(limit_ms) => limit_ms,
                Err(problem) => {
                    slot.defer(problem, RETRY);
                    return Ok(());
                }
            }
        }
        known => known,
    };
    let lag_ms = asked_ms.saturating_sub(mirror.caught_up_ms.max(slot.progress.caught_up_ms));
    let is_history = copier.end_offset() < history_end(mirror, &slot.partition);
    let least_ms = if is_history { MIN_LAG_LIMIT_MS } else { 0 };
    let rules = Rules {
        leader_epoch: slot.leader_epoch,
        producer_mask: mirror.producer_mask,
        is_compacted: config.cleanup_policy.compact || lag_limit_ms.is_some(),
        is_outdated: lag_limit_ms.is_some_and(|limit| lag_ms > limit.max(least_ms)),
    };
    let end_offset = copier.end_offset();
    let batches = copier.accept(&records, data.high_watermark, rules)?;
    let is_behind = data.high_watermark < copier.end_offset();
    slot.progress.problem = is_behind.then(|| {
        format!(
            "the source's high watermark {} is below the mirror's end {end_offset}",
            data.high_watermark
        )
    });
    if copier.is_in_doubt() {
        return Ok(());
    } else if data.high_watermark == copier.end_offset() {
        slot.progress.caught_up_ms = asked_ms;
    }
    let view = slot.partition.view();
    let mut log_start_offset = copier.first_offset();
    if data.log_start_offset > view.log_start_offset && follows_retention(links, mirror) {
        log_start_offset = data.log_start_offset;
    }
    if batches.is_empty() && log_start_offset.min(view.high_watermark) <= view.log_start_offset {
        return Ok(());
    }
    let bytes = batches.len() as u64;
    match slot
        .partition
        .append_mirrored(
            slot.leader_epoch,
            end_offset,
            batches.into(),
            log_start_offset,
        )
        .await
    {
        Ok(commit) => {
            links.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
            slot.commit = Some(commit);
        }
        Err(error) => {
            slot.copier = None;
            slot.defer(error.to_string(), RETRY);
        }
    }
    Ok(())
}

/// After a pause or an outage, the copy can meet compacted records before the first broker has
/// followed the source's switch to compaction.
async fn current_lag_limit_ms(source: &Source, topic: &str) -> Result<Option<i64>, String> {
    let settings = source.settings(&[topic]).await?.into_values().next();
    Ok(lag_limit_of(
        &settings.ok_or("the source lacks its settings")??,
    ))
}

/// A mirror with its own retention keeps the records that the source deletes.
fn follows_retention(links: &Links, mirror: &Mirror) -> bool {
    let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
    keys.iter().all(|key| !mirror.overridden.contains(*key))
        && !links.image().recovery().pauses_retention()
}
