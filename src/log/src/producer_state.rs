//! The producers of one partition (KIP-98): the sequence numbers of the last five batches of each, and its open transaction.
//!
//! A snapshot (`snapshot.rs`) holds these batches for the producers that have written last, and one batch for each other.
//! Opening a log replays the batches behind a snapshot. A truncation takes batches back and replays nothing, as
//! long as it leaves one batch of each producer and no transaction has begun or ended behind it.
//!
//! `transactions.rs` has the rules of transactions, and the last stable offset; `admission.rs` decides which batches a leader takes.
//! `crowd.rs` forgets producers early.

mod admission;
mod crowd;
mod snapshot;
mod transactions;
mod verification;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod transaction_tests;

use std::collections::{HashMap, VecDeque};

use strandline_types::{MonotonicMs, Offset, TimestampMs};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, EndTransactionMarker, increment_sequence};
use thiserror::Error;

use crate::transaction_index::AbortedTransaction;
pub(crate) use snapshot::{EXPIRED_MARKER, load_snapshot};
pub use snapshot::{decode_snapshot, read_snapshot};
use transactions::Transactions;
pub use verification::Verifications;

/// Batches that are recognised as duplicates (Kafka's `NUM_BATCHES_TO_RETAIN`).
const BATCHES_RECOGNISED: usize = 5;
/// One more, so that a truncation of all that a producer may have under way still shows where it stood before.
const BATCHES_KEPT: usize = BATCHES_RECOGNISED + 1;

/// A batch that a producer must not or need not append.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SequenceError {
    /// The batch is in the log already; the producer gets the answer of a success.
    #[error("duplicate of the batch at offset {base_offset}")]
    Duplicate {
        base_offset: Offset,
        timestamp_ms: TimestampMs,
    },
    #[error(
        "out of order sequence number for producer {producer_id}: {sequence} (incoming), {expected} (expected)"
    )]
    OutOfOrder {
        producer_id: i64,
        sequence: i32,
        expected: i32,
    },
    #[error("epoch of producer {producer_id} is {epoch}, older than the last seen {last}")]
    StaleEpoch {
        producer_id: i64,
        epoch: i16,
        last: i16,
    },
    #[error("producer {producer_id}: {reason}")]
    TransactionState {
        producer_id: i64,
        reason: &'static str,
    },
    /// A marker of a coordinator that has been replaced.
    #[error(
        "coordinator epoch of producer {producer_id} is {epoch}, older than the last seen {last}"
    )]
    StaleCoordinator {
        producer_id: i64,
        epoch: i32,
        last: i32,
    },
}

impl SequenceError {
    /// The error code of the producer's answer; `None` for a duplicate, which is a success.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Duplicate { .. } => ErrorCode::None,
            Self::OutOfOrder { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::StaleEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::TransactionState { .. } => ErrorCode::InvalidTxnState,
            Self::StaleCoordinator { .. } => ErrorCode::TransactionCoordinatorFenced,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Batch {
    last_sequence: i32,
    last_offset: Offset,
    offset_delta: i32,
    timestamp_ms: TimestampMs,
}

impl Batch {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp_ms: header.max_timestamp,
        }
    }

    fn first_sequence(&self) -> i32 {
        // Undoes `increment_sequence`, wrap included.
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        if first >= 0 {
            first as i32
        } else {
            (first + i64::from(i32::MAX) + 1) as i32
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Producer {
    epoch: i16,
    /// Oldest first. Empty where a marker began the epoch.
    batches: VecDeque<Batch>,
    /// Whether nothing was known of the producer before `batches`.
    is_whole: bool,
    /// −1 before the first marker.
    coordinator_epoch: i32,
    current_transaction_first_offset: Option<Offset>,
    /// The last batch or marker.
    last_offset: Offset,
    last_timestamp_ms: TimestampMs,
    /// The last offset as [`ProducerState::expire`] found it, and when it found that first. A new process begins anew.
    unchanged: Option<(Offset, MonotonicMs)>,
}

impl Producer {
    fn new(epoch: i16) -> Self {
        Self {
            epoch,
            batches: VecDeque::new(),
            is_whole: true,
            coordinator_epoch: -1,
            current_transaction_first_offset: None,
            last_offset: -1,
            last_timestamp_ms: -1,
            unchanged: None,
        }
    }

    /// Notes a batch or a marker, which may begin an epoch.
    fn note(&mut self, header: &BatchHeader) {
        if self.epoch != header.producer_epoch {
            self.epoch = header.producer_epoch;
            self.batches.clear();
            self.is_whole = false;
        }
        self.last_offset = header.last_offset();
        self.last_timestamp_ms = header.max_timestamp;
    }

    /// Batches were taken back.
    fn ends_with_its_last_batch(&mut self) {
        if let Some(last) = self.batches.back() {
            self.last_offset = last.last_offset;
            self.last_timestamp_ms = last.timestamp_ms;
        }
    }
}

/// A producer as `DescribeProducers` shows it; numbers that are not known are −1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub last_sequence: i32,
    pub last_timestamp_ms: TimestampMs,
    pub coordinator_epoch: i32,
    pub current_transaction_first_offset: Option<Offset>,
}

/// All producers of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerState {
    producers: HashMap<i64, Producer>,
    /// Whether producers may have been forgotten.
    has_expired: bool,
    /// Whether idle producers have expired. Unlike `has_expired`, this outlasts a restart.
    lacks_idle: bool,
    /// Whether `lacks_idle` came with a snapshot, and so may be a mere precaution.
    is_inherited: bool,
    /// When producers were last seen unable to get an acknowledgement.
    outage_at: Option<MonotonicMs>,
    transactions: Transactions,
}

impl ProducerState {
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Every producer, in no order.
    pub fn active(&self) -> impl Iterator<Item = ActiveProducer> {
        self.producers.iter().map(|(id, producer)| ActiveProducer {
            producer_id: *id,
            producer_epoch: producer.epoch,
            last_sequence: producer.batches.back().map_or(-1, |b| b.last_sequence),
            last_timestamp_ms: producer.last_timestamp_ms,
            coordinator_epoch: producer.coordinator_epoch,
            current_transaction_first_offset: producer.current_transaction_first_offset,
        })
    }

    /// The last batch of each producer, or the marker where no batch is known: compaction keeps their headers.
    pub fn last_batches(&self) -> HashMap<i64, Offset> {
        let last = |producer: &Producer| {
            let batch = producer.batches.back();
            batch.map_or(producer.last_offset, |batch| batch.last_offset)
        };
        let all = self.producers.iter();
        all.map(|(id, producer)| (*id, last(producer))).collect()
    }

    /// Whether a batch from a client may be appended next. Batches without a producer id always may, and the batches of
    /// coordinators have no sequence.
    ///
    /// An unknown producer must begin with sequence 0. Otherwise its first batch was refused, and the second batch
    /// would pass for the first: the client would then believe that both are in the log (ADR 12). Where the broker may
    /// have forgotten the producer, because it was silent for long or its records are `deleted`, any sequence is
    /// accepted, as in Kafka.
    pub fn check(&self, header: &BatchHeader, deleted: bool) -> Result<(), SequenceError> {
        if !header.has_producer_id() {
            return Ok(());
        }
        let out_of_order = |expected| {
            Err(SequenceError::OutOfOrder {
                producer_id: header.producer_id,
                sequence: header.base_sequence,
                expected,
            })
        };
        let has_sequence = header.base_sequence >= 0;
        let Some(producer) = self.producers.get(&header.producer_id) else {
            let may_begin = header.base_sequence == 0 || deleted || self.may_have_forgotten(header);
            return if may_begin || !has_sequence {
                Ok(())
            } else {
                out_of_order(0)
            };
        };
        if header.producer_epoch < producer.epoch {
            return Err(SequenceError::StaleEpoch {
                producer_id: header.producer_id,
                epoch: header.producer_epoch,
                last: producer.epoch,
            });
        }
        if !has_sequence {
            return Ok(());
        }
        if header.producer_epoch > producer.epoch {
            return if header.base_sequence == 0 {
                Ok(())
            } else {
                out_of_order(0)
            };
        }
        let last_five = producer.batches.iter().rev().take(BATCHES_RECOGNISED);
        let duplicate = last_five.into_iter().find(|b| {
            b.first_sequence() == header.base_sequence && b.last_sequence == header.last_sequence()
        });
        if let Some(batch) = duplicate {
            return Err(SequenceError::Duplicate {
                base_offset: batch.last_offset - i64::from(batch.offset_delta),
                timestamp_ms: batch.timestamp_ms,
            });
        }
        let expected = match producer.batches.back() {
            Some(last) => increment_sequence(last.last_sequence, 1),
            None => 0,
        };
        if header.base_sequence == expected {
            Ok(())
        } else {
            out_of_order(expected)
        }
    }

    /// Whether only markers are known of the batch's epoch, and earlier batches may have been deleted or forgotten.
    /// `deleted` is the one of [`ProducerState::check`].
    fn may_have_lost_sequence(&self, header: &BatchHeader, deleted: bool) -> bool {
        let has_only_markers =
            |p: &Producer| p.epoch == header.producer_epoch && p.batches.is_empty();
        let producer = self.producers.get(&header.producer_id);
        (deleted || self.may_have_forgotten(header)) && producer.is_some_and(has_only_markers)
    }

    /// Notes a batch that is in the log, with its final offsets, and the `marker` in a control batch. Never refuses, because
    /// the batch is in the log already. Returns the transaction that the marker aborts.
    pub fn update(
        &mut self,
        header: &BatchHeader,
        marker: Option<&EndTransactionMarker>,
    ) -> Option<AbortedTransaction> {
        if !header.has_producer_id() {
            return None;
        }
        let producer = self.producers.entry(header.producer_id);
        let producer = producer.or_insert_with(|| Producer::new(header.producer_epoch));
        producer.note(header);
        if header.is_control() {
            return self.transactions.end(producer, header, marker);
        }
        if producer.batches.len() == BATCHES_KEPT {
            producer.batches.pop_front();
            producer.is_whole = false;
        }
        if producer.batches.is_empty() {
            // In a flood of producer ids, no second batch follows.
            producer.batches.reserve_exact(1);
        }
        producer.batches.push_back(Batch::of(header));
        if header.is_transactional() {
            self.transactions.note(producer, header);
        }
        None
    }

    /// Takes back the batches that reach `end_offset` or beyond, because the log ends there now. Returns whether this is
    /// the state from before them; if not, what a producer had written earlier must be read from the log.
    #[must_use]
    pub fn take_back(&mut self, end_offset: Offset) -> bool {
        if self.transactions.may_have_changed_since(end_offset) {
            return false;
        }
        let mut is_known = true;
        self.producers.retain(|_, producer| {
            let before = producer.batches.len();
            let batches = &mut producer.batches;
            batches.retain(|batch| batch.last_offset < end_offset);
            if before > 0 && batches.is_empty() {
                is_known &= producer.is_whole;
                return false;
            }
            producer.ends_with_its_last_batch();
            true
        });
        is_known
    }

    /// Forgets batches that reach `end_offset` or beyond, because the log ends there. A producer without any remaining
    /// batch may continue with any sequence.
    pub fn truncate_from_end(&mut self, end_offset: Offset) {
        self.forget_transactions_from(end_offset);
        let before = self.producers.len();
        self.producers.retain(|_, producer| {
            producer
                .batches
                .retain(|batch| batch.last_offset < end_offset);
            producer.ends_with_its_last_batch();
            !producer.batches.is_empty() || producer.current_transaction_first_offset.is_some()
        });
        self.has_expired |= self.producers.len() < before;
    }

    /// Forgets producers that have written nothing for longer than `expiration_ms`, as measured between calls of this.
    ///
    /// Neither the timestamps of their records nor the wall clock count: a producer that copies old records, or a clock
    /// that is set forward, would make a producer unknown that is in the middle of a retry, and its batch would be
    /// written twice.
    pub fn expire(&mut self, now: MonotonicMs, expiration_ms: i64) {
        let before = self.producers.len();
        self.producers.retain(|_, producer| {
            let last = producer.last_offset;
            let since = match producer.unchanged {
                Some((offset, since)) if offset == last => since,
                _ => now,
            };
            producer.unchanged = Some((last, since));
            producer.current_transaction_first_offset.is_some()
                || now.ms_since(since) <= expiration_ms
        });
        self.lacks_idle |= self.producers.len() < before;
        self.expire_ended(now);
        self.producers.shrink_to_fit();
    }

    /// Forgets the batches below `offset`, and the producers that have no later one.
    pub(crate) fn forget_below(&mut self, offset: Offset) {
        self.has_expired = true;
        self.producers.retain(|_, producer| {
            let had_batches = !producer.batches.is_empty();
            producer.batches.retain(|batch| batch.last_offset >= offset);
            !had_batches
                || !producer.batches.is_empty()
                || producer.current_transaction_first_offset.is_some()
        });
    }

    /// Forgets all producers, as if they had been silent for long.
    pub fn forget_all(&mut self) {
        self.has_expired |= !self.producers.is_empty();
        self.producers.clear();
    }

    /// Whether this state ends, for each producer of `written`, with the same batch.
    pub fn ends_like(&self, written: &Self) -> bool {
        written.producers.iter().all(|(id, wrote)| {
            self.producers.get(id).is_some_and(|known| {
                // A producer of markers alone wrote its last batch before.
                known.epoch == wrote.epoch
                    && (wrote.batches.is_empty() || known.batches.back() == wrote.batches.back())
            })
        })
    }
}
