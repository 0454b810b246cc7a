//! Remembers the batches of idempotent producers that were rejected recently.
//!
//! A producer sends its next batches before it gets the response to the first. Suppose the first
//! batch is rejected because the broker does not lead yet, has too few replicas in sync or has no
//! space, and the next batches arrive a moment later when all is well. Then these batches follow a
//! gap. `OUT_OF_ORDER_SEQUENCE_NUMBER` would be correct, but librdkafka then begins a new producer
//! epoch and sends batches again that may have been written: duplicates (ADR 13). So the broker
//! rejects these batches with the error of the first one, and the producer sends them all again, in
//! order.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, split_batches};

/// A gap that is older has another reason.
const RETENTION: Duration = Duration::from_secs(10);
/// The log may accept any sequence of an unknown producer, so only the note reveals the gap. A
/// quota or a slow uplink can delay the next batch for as long as its client waits.
const UNKNOWN_PRODUCER_RETENTION: Duration = Duration::from_secs(15 * 60);
/// Producers that are remembered.
const MAX_PRODUCERS: usize = 1000;

/// Identifies a client connection in this process.
pub(super) type ConnectionId = u64;
/// Stands for the broker's own appends.
pub(super) const NO_CONNECTION: ConnectionId = ConnectionId::MAX;

#[derive(Debug)]
struct RejectedBatch {
    epoch: i16,
    /// The base sequence of the first rejected batch.
    sequence: i32,
    code: ErrorCode,
    /// The connection that sent this batch last, if it is known.
    connection: Option<ConnectionId>,
    /// The time of the last rejection.
    at: Instant,
    until: Instant,
}

/// Batches of one partition that were rejected and may be sent again, by producer.
#[derive(Debug, Default)]
pub struct RejectedBatches {
    by_producer: Mutex<HashMap<i64, RejectedBatch>>,
    /// When the last of the notes would have ended that were dropped early.
    dropped_until: Mutex<Option<Instant>>,
    any: AtomicBool,
}

impl RejectedBatches {
    /// A batch was rejected with `code`, and nothing of it was written.
    pub fn note(&self, header: &BatchHeader, code: ErrorCode) {
        self.note_for(header, code, None, RETENTION);
    }

    /// As [`Self::note`], for a producer that the log may not know.
    #[doc(hidden)]
    pub fn note_unknown(&self, header: &BatchHeader, code: ErrorCode, connection: ConnectionId) {
        self.note_for(header, code, Some(connection), UNKNOWN_PRODUCER_RETENTION);
    }

    fn note_for(
        &self,
        header: &BatchHeader,
        code: ErrorCode,
        connection: Option<ConnectionId>,
        retention: Duration,
    ) {
        if !header.has_producer_id() {
            return;
        }
        let now = Instant::now();
        let mut rejected = self.by_producer.lock();
        if rejected.len() >= MAX_PRODUCERS && !rejected.contains_key(&header.producer_id) {
            self.drop_half(&mut rejected, now);
        }
        let entry = rejected.entry(header.producer_id).or_insert(RejectedBatch {
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
            code,
            connection,
            at: now,
            until: now,
        });
        let is_other = entry.epoch != header.producer_epoch || entry.until < now;
        // Batches behind the first rejected batch are rejected because of that one, so keep the
        // smallest sequence.
        if is_other || header.base_sequence <= entry.sequence {
            entry.epoch = header.producer_epoch;
            entry.sequence = header.base_sequence;
            entry.code = code;
            entry.connection = connection;
        }
        entry.at = now;
        entry.until = entry.until.max(now + retention);
        self.any.store(true, Ordering::Release);
    }

    /// Drops half of the notes. Recent notes of returning producers stay, because their retries
    /// need them. Among these the id decides: by age, a crowd that retries in turn would lose every
    /// note before its retry.
    fn drop_half(&self, rejected: &mut HashMap<i64, RejectedBatch>, now: Instant) {
        let mut notes: Vec<_> = rejected.drain().collect();
        notes.sort_unstable_by_key(|(id, batch)| {
            (
                now <= batch.until,
                batch.sequence > 0,
                now <= batch.at + RETENTION,
                *id,
            )
        });
        rejected.extend(notes.split_off(notes.len() / 2));
        self.note_dropped(notes.iter().map(|(_, batch)| batch.until).max());
    }

    fn note_dropped(&self, until: Option<Instant>) {
        let mut dropped_until = self.dropped_until.lock();
        *dropped_until = dropped_until.max(until);
    }

    /// Why a batch is ahead of the sequence that is `expected`, if the expected one was rejected
    /// here, or may have been rejected by the leader before this one, which leads since
    /// `led_since`.
    pub fn explain(
        &self,
        header: &BatchHeader,
        expected: i32,
        led_since: Instant,
    ) -> Option<ErrorCode> {
        let is_new = led_since.elapsed() <= RETENTION && header.base_sequence > expected;
        let elsewhere = is_new.then_some(ErrorCode::NotEnoughReplicas);
        self.rejected_here(header, expected).or(elsewhere)
    }

    /// The error of an earlier batch of the same producer that is still to come.
    pub(super) fn of_earlier_batch(&self, header: &BatchHeader) -> Option<ErrorCode> {
        self.before(header).map(|(_, code)| code)
    }

    /// Whether [`RejectedBatches::of_earlier_batch`] may have missed one. A producer retries in
    /// order, so a rejected batch that returns to the same leader before any earlier one has none.
    /// The order holds only within one connection, because an abandoned connection can still
    /// deliver a request.
    pub(super) fn may_have_dropped_earlier_batch(
        &self,
        header: &BatchHeader,
        connection: ConnectionId,
        led_since: Instant,
    ) -> bool {
        let dropped_until = *self.dropped_until.lock();
        if header.base_sequence <= 0 || dropped_until < Some(Instant::now()) {
            return false;
        }
        let rejected = self.by_producer.lock();
        rejected.get(&header.producer_id).is_none_or(|first| {
            (first.epoch, first.sequence) != (header.producer_epoch, header.base_sequence)
                || first.connection != Some(connection)
                || first.at < led_since
                || first.until < Instant::now()
        })
    }

    fn rejected_here(&self, header: &BatchHeader, expected: i32) -> Option<ErrorCode> {
        let (sequence, code) = self.before(header)?;
        (sequence == expected).then_some(code)
    }

    /// The sequence and the error of the producer's first rejected batch, if this one follows it.
    fn before(&self, header: &BatchHeader) -> Option<(i32, ErrorCode)> {
        let rejected = self.by_producer.lock();
        let first = rejected.get(&header.producer_id)?;
        let explains = first.epoch == header.producer_epoch
            && header.base_sequence > first.sequence
            && Instant::now() <= first.until;
        explains.then_some((first.sequence, first.code))
    }

    /// Another leader has written these batches. A note of one of them would reject its producer
    /// once this broker leads again and the log has forgotten the producer.
    pub(super) fn forget_fetched(&self, records: &[u8]) {
        if !self.any.load(Ordering::Acquire) {
            return;
        }
        let mut rejected = self.by_producer.lock();
        for (_, header) in split_batches(records).flatten() {
            let written = (header.producer_epoch, header.base_sequence);
            let first = rejected.get(&header.producer_id);
            if first.is_some_and(|first| written >= (first.epoch, first.sequence)) {
                rejected.remove(&header.producer_id);
            }
        }
        self.any.store(!rejected.is_empty(), Ordering::Release);
    }

    /// The log has skipped records, which may or may not include the rejected batches.
    pub(super) fn drop_all(&self) {
        let mut rejected = self.by_producer.lock();
        self.note_dropped(rejected.drain().map(|(_, batch)| batch.until).max());
    }

    /// A batch was written.
    pub fn forget(&self, header: &BatchHeader) {
        if !self.any.load(Ordering::Acquire) {
            return;
        }
        let mut rejected = self.by_producer.lock();
        rejected.remove(&header.producer_id);
        self.any.store(!rejected.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(epoch: i16, sequence: i32) -> BatchHeader {
        BatchHeader {
            base_offset: 0,
            batch_length: 100,
            partition_leader_epoch: 0,
            crc: 0,
            attributes: 0,
            last_offset_delta: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: 7,
            producer_epoch: epoch,
            base_sequence: sequence,
            record_count: 1,
        }
    }

    #[test]
    fn a_flood_costs_a_returning_producer_one_retry_and_hides_no_gap() {
        let rejected_batches = RejectedBatches::default();
        let code = ErrorCode::NotEnoughReplicas;
        let batch = |producer_id, sequence| BatchHeader {
            producer_id,
            ..header(0, sequence)
        };
        let flood = |ids: std::ops::Range<i64>| {
            for id in ids.filter(|id| *id != 700) {
                rejected_batches.note_unknown(&batch(id, 0), code, 1);
            }
        };
        let led_since = Instant::now();
        flood(0..1200);
        let returning = batch(700, 5);
        assert!(rejected_batches.may_have_dropped_earlier_batch(&returning, 1, led_since));
        rejected_batches.note_unknown(&returning, code, 1);
        flood(1200..5000);
        assert!(!rejected_batches.may_have_dropped_earlier_batch(&returning, 1, led_since));
        assert!(rejected_batches.may_have_dropped_earlier_batch(&returning, 1, Instant::now()));
        assert!(
            rejected_batches.may_have_dropped_earlier_batch(&returning, 2, led_since),
            "a copy on another connection may have overtaken the earlier batch"
        );
        assert_eq!(
            rejected_batches.of_earlier_batch(&batch(700, 6)),
            Some(code)
        );
        for round in 5..8 {
            assert!(rejected_batches.may_have_dropped_earlier_batch(&batch(9, 1), 1, led_since));
            rejected_batches.note_unknown(&batch(9, 1), code, 1);
            rejected_batches.note_unknown(&batch(9, 0), code, 1);
            flood(round * 1000..round * 1000 + 1000);
        }
    }

    #[test]
    fn a_crowd_of_returning_producers_that_retry_in_turn_gets_in() {
        let rejected_batches = RejectedBatches::default();
        let code = ErrorCode::NotEnoughReplicas;
        let led_since = Instant::now();
        let batch = |producer_id| BatchHeader {
            producer_id,
            ..header(0, 5)
        };
        let mut waiting: Vec<_> = (0..3000).map(batch).collect();
        for header in &waiting {
            rejected_batches.note_unknown(header, code, 1);
        }
        for _ in 0..12 {
            waiting.retain(|header| {
                let is_rejected =
                    rejected_batches.may_have_dropped_earlier_batch(header, 1, led_since);
                if is_rejected {
                    rejected_batches.note_unknown(header, code, 1);
                } else {
                    rejected_batches.forget(header);
                }
                is_rejected
            });
        }
        assert_eq!(waiting.len(), 0);
    }

    #[test]
    fn skipped_records_cost_a_rejected_producer_one_retry() {
        let rejected_batches = RejectedBatches::default();
        let (code, led_since) = (ErrorCode::NotEnoughReplicas, Instant::now());
        rejected_batches.note_unknown(&header(0, 0), code, 1);
        rejected_batches.drop_all();
        let next = header(0, 1);
        assert!(rejected_batches.may_have_dropped_earlier_batch(&next, 1, led_since));
        rejected_batches.note_unknown(&next, code, 1);
        assert!(!rejected_batches.may_have_dropped_earlier_batch(&next, 1, led_since));
        assert_eq!(rejected_batches.of_earlier_batch(&next), None);
    }

    #[test]
    fn the_gap_of_an_unknown_producer_outlasts_a_slow_upload() {
        let rejected_batches = RejectedBatches::default();
        let code = ErrorCode::NotEnoughReplicas;
        rejected_batches.note_unknown(&header(0, 0), code, 1);
        rejected_batches.note(&header(0, 1), ErrorCode::NotLeaderOrFollower);
        for rejected in rejected_batches.by_producer.lock().values_mut() {
            rejected.until -= 30 * RETENTION;
        }
        assert_eq!(rejected_batches.of_earlier_batch(&header(0, 2)), Some(code));
        assert_eq!(rejected_batches.of_earlier_batch(&header(0, 0)), None);
    }

    #[test]
    fn a_gap_is_explained_by_the_rejected_batch_and_by_nothing_else() {
        let rejected_batches = RejectedBatches::default();
        let long_ago = Instant::now().checked_sub(2 * RETENTION).unwrap();
        let explain = |header, expected| rejected_batches.explain(&header, expected, long_ago);
        let code = ErrorCode::KafkaStorageError;
        rejected_batches.note(&header(0, 5), code);
        rejected_batches.note(&header(0, 6), ErrorCode::NotLeaderOrFollower);
        assert_eq!(explain(header(0, 6), 5), Some(code));
        assert_eq!(explain(header(0, 8), 5), Some(code));
        assert_eq!(explain(header(0, 8), 4), None, "another gap");
        assert_eq!(explain(header(0, 2), 5), None, "behind, not ahead");
        assert_eq!(explain(header(1, 6), 5), None, "another epoch");
        rejected_batches.forget(&header(0, 5));
        assert_eq!(explain(header(0, 7), 5), None, "it was written");
        let new = rejected_batches.explain(&header(0, 7), 5, Instant::now());
        assert_eq!(new, Some(ErrorCode::NotEnoughReplicas), "it may come");
        assert_eq!(
            rejected_batches.explain(&header(0, 2), 5, Instant::now()),
            None
        );
    }
}
