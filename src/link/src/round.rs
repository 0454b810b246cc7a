//! One fetch from one broker of the source, and the appends of its records. The fetch overlaps the
//! replication of the round before.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::{Channel, check};
use strandline_metadata::link::{FaultKind, Mirror, PartitionFault, SkippedOffsets};
use strandline_node::limits::throttle::Throttle;
use strandline_node::runtime::clock::now_ms;
use strandline_types::{Offset, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use uuid::Uuid;

use crate::Links;
use crate::copier::{Copier, Fault, Rules};
use crate::fetcher::RETRY;
use crate::session::{Position, Session};
use crate::slot::{MIN_LAG_LIMIT_MS, Slot, history_end, lag_limit_ms, lag_limit_of};
use crate::source::{REQUEST_TIMEOUT, Source, SourceLeader, describe};

/// The first version that names topics by id.
const BY_ID: i16 = 13;
const MAX_WAIT_MS: i32 = 300;
/// The longest pause that a source can ask for.
pub(crate) const MAX_THROTTLE: Duration = Duration::from_secs(300);
/// A client at its quota is throttled only now and then, so the status says so for this much longer.
const THROTTLE_SHOWN_MS: i64 = 15_000;
/// A round visits all its partitions, so a round with few bytes lasts this long for each of them.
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
    pub connection: Option<Connection>,
    /// The source reads no request for this time after its response.
    pub muted: Duration,
    pub slots: Vec<Slot>,
}

/// A fetch session ends with its connection.
pub(crate) struct Connection {
    channel: Channel,
    session: Session,
}

impl Round {
    pub async fn run(mut self) -> Self {
        while let Some(pause) = self.throttle.wait(Instant::now()) {
            tokio::time::sleep(pause).await;
        }
        let began = Instant::now();
        let asked_ms = now_ms();
        let (mut responses, is_partial) = match self.fetch().await {
            Ok(fetched) => fetched,
            Err(problem) => {
                self.connection = None;
                self.slots
                    .iter_mut()
                    .for_each(|slot| slot.lose_leader(problem.clone(), RETRY));
                return self;
            }
        };
        let size = |data: &PartitionData| data.records.as_ref().map_or(0, bytes::Bytes::len);
        let bytes: usize = responses.iter().flatten().map(size).sum();
        self.throttle.spend(bytes);
        if !self.muted.is_zero() {
            let until_ms =
                now_ms().saturating_add(self.muted.as_millis() as i64 + THROTTLE_SHOWN_MS);
            for slot in &mut self.slots {
                slot.progress.throttled_until_ms = until_ms;
            }
        }
        let bounds = self.bounds_of_rejected(&responses).await;
        let links = &*self.links;
        let source = &*self.source;
        let steps = self
            .slots
            .iter_mut()
            .zip(&mut responses)
            .filter(|(_, data)| data.is_some() || !is_partial)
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

    /// One response for each slot. Also returns whether the source has a reason to leave some out.
    async fn fetch(&mut self) -> Result<(Vec<Option<PartitionData>>, bool), String> {
        let open = self.connection.take();
        let connection = if let Some(open) = open.filter(|open| !open.channel.is_closed()) {
            open
        } else {
            self.slots
                .iter_mut()
                .flat_map(|slot| &mut slot.copier)
                .for_each(Copier::doubt);
            Connection {
                channel: self.source.connect(self.broker).await?,
                session: Session::default(),
            }
        };
        let Connection { channel, session } = self.connection.insert(connection);
        // Kafka fills a response in the order of its request, and then rotates its session.
        self.slots.sort_by_key(|slot| slot.served);
        let id_of = |slot: &Slot| {
            slot.partition
                .mirror()
                .map_or(Uuid::nil(), |m| m.source_topic_id.0)
        };
        let has_ids = self.slots.iter().all(|slot| !id_of(slot).is_nil());
        let version = channel.version_of::<m::FetchRequest>().map_err(describe)?;
        let version = version.min(if has_ids { BY_ID } else { BY_ID - 1 });
        let wanted = self.slots.iter().map(|slot| {
            let TopicPartition { topic, partition } = &slot.partition.topic_partition;
            let place = if version == BY_ID {
                (id_of(slot), String::new(), *partition)
            } else {
                (Uuid::nil(), topic.to_string(), *partition)
            };
            let position = Position {
                offset: slot.copier.as_ref().map_or(0, Copier::fetch_offset),
                leader_epoch: slot.source.map_or(-1, |leader| leader.epoch),
            };
            (place, position)
        });
        let wanted: Vec<_> = wanted.collect();
        let request = session
            .request(version, &wanted)
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(self.max_bytes as i32);
        let response = channel
            .call_version(&request, version, REQUEST_TIMEOUT)
            .await
            .map_err(describe)?;
        let throttled = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        self.muted = throttled.min(MAX_THROTTLE);
        if session.is_lost(response.error_code) {
            return Ok((vec![None; wanted.len()], true));
        }
        check("the source", response.error_code, None).map_err(describe)?;
        // A full incremental response may leave out a partition that it has never had.
        let is_partial = !throttled.is_zero() || request.session_epoch > 0;
        Ok((session.partitions(response, &wanted), is_partial))
    }

    /// The source's offsets in the partitions whose fetch offset is out of range. A source that has
    /// lost only the last record accepts the offset of that record, as its own end.
    async fn bounds_of_rejected(
        &self,
        responses: &[Option<PartitionData>],
    ) -> HashMap<TopicPartition, std::ops::Range<Offset>> {
        let rejected = self.slots.iter().zip(responses).filter_map(|(slot, data)| {
            let data = data.as_ref()?;
            let is_at_end = |copier: &Copier| {
                copier.is_in_doubt() && copier.fetch_offset() == data.high_watermark
            };
            let is_rejected = data.error_code == ErrorCode::OffsetOutOfRange.code()
                || (data.error_code == 0 && slot.copier.as_ref().is_some_and(is_at_end));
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
        (Ok(()), Some(bounds)) if bounds.end < copier.end_offset() => copier.out_of_range(bounds),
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
    let mut reason = fault.to_string();
    let kind = match fault {
        Fault::Lost(gap) => {
            slot.gap = Some(SkippedOffsets {
                start_offset: gap.start,
                end_offset: gap.end,
            });
            return;
        }
        Fault::Unusable(..) => None,
        Fault::Truncated(..) => {
            let since = slot.out_of_range_since.get_or_insert_with(Instant::now);
            (since.elapsed() >= TRUNCATION_CONFIRMED_AFTER).then_some(FaultKind::Diverged)
        }
        Fault::Differs(_) => Some(FaultKind::Diverged),
        Fault::Outdated(_) => {
            reason += &known_lag(mirror.caught_up_ms, slot.progress.caught_up_ms, asked_ms);
            Some(FaultKind::Compacted)
        }
    };
    slot.lose_leader(reason.clone(), RETRY);
    if let Some(kind) = kind {
        links
            .fail_partition(slot, PartitionFault { kind, reason })
            .await;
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
    let known = mirror.partition(slot.partition.topic_partition.partition);
    let accepted_ms = known.map_or(0, |known| known.accepted_ms);
    let caught_up_ms = mirror.caught_up_ms.max(slot.progress.caught_up_ms);
    let lag_ms = asked_ms.saturating_sub(caught_up_ms.max(accepted_ms));
    let is_history = copier.end_offset() < history_end(mirror, &slot.partition);
    let least_ms = if is_history || accepted_ms > caught_up_ms {
        MIN_LAG_LIMIT_MS
    } else {
        0
    };
    let rules = Rules {
        leader_epoch: slot.leader_epoch,
        producer_mask: mirror.producer_mask,
        is_compacted: config.cleanup_policy.compact || lag_limit_ms.is_some(),
        is_outdated: lag_limit_ms.is_some_and(|limit| lag_ms > limit.max(least_ms)),
        now_ms: asked_ms,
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
    if data.log_start_offset > view.log_start_offset && links.follows_retention(mirror) {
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
