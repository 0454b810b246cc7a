//! The markers for one broker, and which of them share a request.
//!
//! A response comes when the request's slowest partition has committed or timed out. Normally one
//! request is in flight, and markers that come meanwhile share the next one. So that a partition
//! which hangs does not delay the transactions of other partitions, markers are queued in lanes.
//! Only the markers that share the first request with such a partition wait for its timeout.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use strandline_types::TopicPartition;
use strandline_wire::ErrorCode;
use tokio::time::Instant;

use super::Destination;
use super::coordinator::Origin;

/// The most markers in one request.
const MAX_MARKERS_PER_REQUEST: usize = 1024;
/// A request that takes longer is overdue, and the next one does not wait for it.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// Requests in flight in [`Lane::First`], and again in all lanes of suspects together.
const MAX_IN_FLIGHT: usize = 8;
/// A partition that has timed out counts as slow for this time, or until it takes a marker.
const SLOW_FOR: Duration = Duration::from_secs(10);

/// One marker for one partition.
#[derive(Clone, Debug)]
pub(super) struct PendingMarker {
    pub transactional_id: Arc<str>,
    pub from: Origin,
    pub destination: Destination,
    pub is_retry: bool,
}

impl PendingMarker {
    /// The next coordinator sends its own markers. Behind those, this one could end the producer's
    /// next transaction.
    pub fn is_wanted(&self) -> bool {
        self.from.strong_count() > 0
    }
}

/// The markers of one request.
pub(super) type MarkerBatch = Arc<[PendingMarker]>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    First,
    /// Markers that were rejected or had no leader.
    Retry,
    /// Markers of partitions that have timed out.
    Slow,
    /// Markers of one partition of an overdue request, which may or may not be its cause.
    Suspect(TopicPartition),
}

struct Request {
    lane: Lane,
    overdue_at: Instant,
    batch: MarkerBatch,
}

#[derive(Default)]
pub(super) struct MarkerQueue {
    /// No lane is empty.
    lanes: BTreeMap<Lane, Vec<PendingMarker>>,
    in_flight: Vec<Request>,
    slow_until: HashMap<TopicPartition, Instant>,
    wake_at: Option<Instant>,
}

impl MarkerQueue {
    pub fn push(&mut self, pending: PendingMarker) {
        let lane = if self.slow_until.contains_key(&pending.destination.partition) {
            Lane::Slow
        } else if pending.is_retry {
            Lane::Retry
        } else {
            Lane::First
        };
        self.lanes.entry(lane).or_default().push(pending);
    }

    /// The requests to send now. The caller hands each back to [`Self::end`].
    pub fn begin(&mut self, now: Instant) -> Vec<MarkerBatch> {
        self.slow_until.retain(|_, until| now < *until);
        let mut begun = Vec::new();
        if self.may_send(&Lane::First, now) {
            self.set_suspects_aside();
        }
        for lane in self.lanes.keys().cloned().collect::<Vec<_>>() {
            if self.may_send(&lane, now) {
                begun.extend(self.take_batch(lane, now));
            }
        }
        let first = self.in_flight.iter().filter(|of| of.lane == Lane::First);
        let overdue_at = first.map(|request| request.overdue_at).max();
        self.wake_at = overdue_at.filter(|at| now < *at && self.lanes.contains_key(&Lane::First));
        begun
    }

    /// A request has ended with one code for each marker.
    pub fn end(&mut self, batch: &MarkerBatch, codes: &[ErrorCode], now: Instant) {
        self.in_flight
            .retain(|request| !Arc::ptr_eq(&request.batch, batch));
        let mut has_changed = false;
        for (pending, code) in batch.iter().zip(codes) {
            let partition = &pending.destination.partition;
            if *code == ErrorCode::RequestTimedOut {
                let before = self.slow_until.insert(partition.clone(), now + SLOW_FOR);
                has_changed |= before.is_none();
            } else if *code == ErrorCode::None && !self.slow_until.is_empty() {
                has_changed |= self.slow_until.remove(partition).is_some();
            }
        }
        if has_changed {
            for pending in std::mem::take(&mut self.lanes).into_values().flatten() {
                self.push(pending);
            }
        }
    }

    /// When [`Self::begin`] has a request although nothing else has happened.
    pub fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }

    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty() && self.in_flight.is_empty() && self.slow_until.is_empty()
    }

    fn may_send(&self, lane: &Lane, now: Instant) -> bool {
        let requests = || self.in_flight.iter();
        let own = || requests().filter(|request| request.lane == *lane);
        let has_capacity = match lane {
            Lane::First => own().count() < MAX_IN_FLIGHT && own().all(|of| of.overdue_at <= now),
            Lane::Retry | Lane::Slow => own().count() == 0,
            Lane::Suspect(_) => {
                let suspects = requests().filter(|of| matches!(of.lane, Lane::Suspect(_)));
                own().count() == 0 && suspects.count() < MAX_IN_FLIGHT
            }
        };
        // A coordinator that has loaded its log again must not overtake its own earlier markers.
        has_capacity
            && self.lanes.contains_key(lane)
            && requests().all(|of| of.batch.iter().all(PendingMarker::is_wanted))
    }

    /// Takes the markers out of the first lane whose partitions may be hanging.
    fn set_suspects_aside(&mut self) {
        let unclear = self.in_flight.iter();
        let suspects: HashSet<_> = unclear
            .filter(|request| matches!(request.lane, Lane::First | Lane::Suspect(_)))
            .flat_map(|request| request.batch.iter())
            .map(|pending| &pending.destination.partition)
            .collect();
        if suspects.is_empty() {
            return;
        }
        for pending in self.lanes.remove(&Lane::First).unwrap_or_default() {
            let partition = &pending.destination.partition;
            let lane = if suspects.contains(partition) {
                Lane::Suspect(partition.clone())
            } else {
                Lane::First
            };
            self.lanes.entry(lane).or_default().push(pending);
        }
    }

    fn take_batch(&mut self, lane: Lane, now: Instant) -> Option<MarkerBatch> {
        let mut markers = self.lanes.remove(&lane)?;
        markers.retain(PendingMarker::is_wanted);
        if markers.len() > MAX_MARKERS_PER_REQUEST {
            self.lanes
                .insert(lane.clone(), markers.split_off(MAX_MARKERS_PER_REQUEST));
        } else if markers.is_empty() {
            return None;
        }
        let batch = MarkerBatch::from(markers);
        self.in_flight.push(Request {
            lane,
            overdue_at: now + OVERDUE_AFTER,
            batch: batch.clone(),
        });
        Some(batch)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use strandline_coordinator::{Producer, ProducerMarker};
    use strandline_wire::batch::TransactionResult;

    use super::*;

    const HUNG: i32 = 0;

    pub fn pending(from: &Arc<i32>, partition: i32) -> PendingMarker {
        let marker = ProducerMarker {
            producer: Producer { id: 7, epoch: 0 },
            result: TransactionResult::Commit,
            coordinator_epoch: 1,
            transaction_version: 2,
        };
        PendingMarker {
            transactional_id: "x".into(),
            from: Arc::downgrade(from),
            destination: Destination {
                marker,
                partition: TopicPartition::new("t", partition),
            },
            is_retry: false,
        }
    }

    fn partitions(batch: &MarkerBatch) -> Vec<i32> {
        let markers = batch.iter();
        markers.map(|m| m.destination.partition.partition).collect()
    }

    /// Partition 1 shares the first request with the hung partition, and partition 2 does not.
    #[test]
    fn a_partition_that_hangs_delays_no_later_marker_of_another_partition() {
        let from = Arc::new(0);
        let mut queue = MarkerQueue::default();
        let mut now = Instant::now();
        queue.push(pending(&from, HUNG));
        queue.push(pending(&from, 1));
        let mut hung = queue.begin(now);
        queue.push(pending(&from, 2));
        assert!(queue.begin(now).is_empty(), "markers share requests");
        now = queue.wake_at().unwrap();
        let overtaking = queue.begin(now);
        queue.end(&overtaking[0], &[ErrorCode::None], now);
        for round in 1..=200 {
            for partition in [HUNG, 1, 2] {
                queue.push(pending(&from, partition));
            }
            let mut written = Vec::new();
            for batch in queue.begin(now) {
                if partitions(&batch).contains(&HUNG) {
                    hung.push(batch);
                } else {
                    written.extend(partitions(&batch));
                    queue.end(&batch, &vec![ErrorCode::None; batch.len()], now);
                }
            }
            written.sort_unstable();
            assert_eq!(written, [1, 2], "round {round}");
            assert!(hung.len() <= 2);
            now += OVERDUE_AFTER;
            if round % 40 == 0 {
                for batch in std::mem::take(&mut hung) {
                    let code = |partition| match partition {
                        HUNG => ErrorCode::RequestTimedOut,
                        _ => ErrorCode::None,
                    };
                    let codes: Vec<_> = partitions(&batch).into_iter().map(code).collect();
                    queue.end(&batch, &codes, now);
                }
            }
        }
    }

    #[test]
    fn a_coordinator_that_has_loaded_again_does_not_overtake_its_earlier_markers() {
        let gone = Arc::new(0);
        let reloaded = Arc::new(0);
        let mut queue = MarkerQueue::default();
        let now = Instant::now();
        queue.push(pending(&gone, 1));
        let earlier = queue.begin(now);
        drop(gone);
        queue.push(pending(&reloaded, 1));
        assert!(queue.begin(now + SLOW_FOR).is_empty());
        queue.end(&earlier[0], &[ErrorCode::None], now);
        assert_eq!(queue.begin(now).len(), 1);
    }
}
