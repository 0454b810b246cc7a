//! The transactions that are open in a partition that this broker leads, and whether each can be
//! expected to get its marker.
//!
//! A log that lost its end may have lost a marker. The producer's next transaction would then
//! extend the open one, and one marker would decide both. So a leader holds back the batches and
//! markers that might do this, until `transactions::hanging` has checked the open transaction.

use std::collections::HashMap;

use strandline_coordinator::{Producer, ProducerMarker};
use strandline_log::ProducerState;
use strandline_node::runtime::clock::monotonic;
use strandline_types::sync::Mutex;
use strandline_types::{MonotonicMs, Offset};
use strandline_wire::batch::{BatchHeader, TransactionResult};

/// How far an open transaction is trusted to get its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionTrust {
    /// The transaction began under this leader.
    Trusted,
    /// The transaction was open when this leadership began, and has not been checked.
    Inherited,
    /// The transaction is checked from time to time, and nothing is held back.
    Watched,
    /// The transaction hangs. Everything of its producer is held back.
    Hanging,
}

/// One open transaction.
#[derive(Clone, Copy, Debug)]
pub struct OpenTransaction {
    /// With the epoch of its last batch.
    pub producer: Producer,
    pub trust: TransactionTrust,
    /// Known only for a transaction that began under an earlier leader.
    pub first_offset: Option<Offset>,
    /// Tells the transactions of one producer apart.
    number: u64,
    began: MonotonicMs,
}

impl OpenTransaction {
    /// Whether the transaction begins in a remote segment, which proves that it was decided.
    pub fn begins_below(&self, remote_end_offset: Offset) -> bool {
        self.first_offset.is_some_and(|at| at < remote_end_offset)
    }
}

#[derive(Default)]
struct Table {
    by_producer: HashMap<i64, OpenTransaction>,
    last_number: u64,
}

impl Table {
    fn open(&mut self, producer: Producer, trust: TransactionTrust, first_offset: Option<Offset>) {
        self.last_number = self.last_number.wrapping_add(1);
        let transaction = OpenTransaction {
            producer,
            trust,
            first_offset,
            number: self.last_number,
            began: monotonic(),
        };
        self.by_producer.insert(producer.id, transaction);
    }
}

/// The open transactions of one partition. Stale while the broker does not lead it.
#[derive(Default)]
pub struct OpenTransactions(Mutex<Table>);

impl OpenTransactions {
    /// Begins a leadership with the transactions that are open in the log.
    pub(super) fn inherit(&self, producers: &ProducerState) {
        let mut table = self.0.lock();
        table.by_producer.clear();
        for active in producers.active() {
            let first_offset = active.current_transaction_first_offset;
            if first_offset.is_some() {
                let (id, epoch) = (active.producer_id, active.producer_epoch);
                table.open(
                    Producer { id, epoch },
                    TransactionTrust::Inherited,
                    first_offset,
                );
            }
        }
    }

    /// Notes a transactional batch or a marker that was appended.
    pub(super) fn note(&self, header: &BatchHeader) {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let mut table = self.0.lock();
        if header.is_control() {
            table.by_producer.remove(&id);
        } else if let Some(open) = table.by_producer.get_mut(&id) {
            open.producer.epoch = epoch;
        } else {
            table.open(Producer { id, epoch }, TransactionTrust::Trusted, None);
        }
    }

    pub(super) fn contains(&self, producer: Producer) -> bool {
        self.get(producer.id)
            .is_some_and(|t| t.producer == producer)
    }

    pub(super) fn has_older_than(&self, age_ms: i64) -> bool {
        let (table, now) = (self.0.lock(), monotonic());
        let mut open = table.by_producer.values();
        open.any(|transaction| now.ms_since(transaction.began) > age_ms)
    }

    /// The producer id and the epoch of each transaction.
    #[doc(hidden)]
    pub fn producers(&self) -> Vec<(i64, i16)> {
        let table = self.0.lock();
        let open = table.by_producer.values();
        open.map(|one| (one.producer.id, one.producer.epoch))
            .collect()
    }

    /// The transactions that need a check.
    pub fn untrusted(&self) -> Vec<OpenTransaction> {
        let table = self.0.lock();
        let open = table.by_producer.values().copied();
        open.filter(|t| t.trust != TransactionTrust::Trusted)
            .collect()
    }

    /// Ends the trust in all transactions: their coordinators may have lost them.
    pub fn watch_all(&self) {
        for open in self.0.lock().by_producer.values_mut() {
            if open.trust == TransactionTrust::Trusted {
                open.trust = TransactionTrust::Watched;
            }
        }
    }

    /// Returns `false`, and changes nothing, if the transaction has ended or has another epoch.
    pub fn set_trust(&self, transaction: &OpenTransaction, trust: TransactionTrust) -> bool {
        let mut table = self.0.lock();
        let open = table.by_producer.get_mut(&transaction.producer.id);
        let open =
            open.filter(|t| (t.number, t.producer) == (transaction.number, transaction.producer));
        open.map(|open| open.trust = trust).is_some()
    }

    /// Whether a batch of `producer` must wait for the check of the open transaction.
    pub fn holds_batch(&self, producer: Producer, remote_end: impl FnOnce() -> Offset) -> bool {
        self.holds(producer.id, remote_end, |epoch| producer.epoch > epoch)
    }

    /// The same for a marker. A transaction's own marker has its epoch or the next one.
    pub fn holds_marker(
        &self,
        marker: &ProducerMarker,
        remote_end: impl FnOnce() -> Offset,
    ) -> bool {
        self.holds(marker.producer.id, remote_end, |epoch| {
            marker.result == TransactionResult::Commit
                && marker.producer.epoch > epoch.saturating_add(1)
        })
    }

    fn holds(
        &self,
        producer_id: i64,
        remote_end: impl FnOnce() -> Offset,
        is_later_than: impl FnOnce(i16) -> bool,
    ) -> bool {
        self.get(producer_id).is_some_and(|open| match open.trust {
            TransactionTrust::Trusted | TransactionTrust::Watched => false,
            TransactionTrust::Inherited => {
                is_later_than(open.producer.epoch) || open.begins_below(remote_end())
            }
            TransactionTrust::Hanging => true,
        })
    }

    fn get(&self, producer_id: i64) -> Option<OpenTransaction> {
        self.0.lock().by_producer.get(&producer_id).copied()
    }
}

#[cfg(test)]
mod tests {
    use TransactionResult::{Abort, Commit};

    use super::*;

    const PRODUCER: Producer = Producer { id: 7, epoch: 4 };

    /// A transaction that begins at offset 10.
    fn with(trust: TransactionTrust) -> OpenTransactions {
        let open = OpenTransactions::default();
        open.0.lock().open(PRODUCER, trust, Some(10));
        open
    }

    #[test]
    fn only_batches_and_markers_that_may_belong_to_a_later_transaction_are_held_back() {
        // `None` is a batch.
        let table = [
            (TransactionTrust::Inherited, 10, 4, None, false),
            (TransactionTrust::Inherited, 10, 5, None, true),
            (TransactionTrust::Inherited, 11, 4, None, true),
            (TransactionTrust::Inherited, 10, 5, Some(Commit), false),
            (TransactionTrust::Inherited, 10, 6, Some(Commit), true),
            (TransactionTrust::Inherited, 10, 6, Some(Abort), false),
            (TransactionTrust::Inherited, 11, 4, Some(Abort), true),
            (TransactionTrust::Watched, 11, 6, None, false),
            (TransactionTrust::Trusted, 11, 6, Some(Commit), false),
            (TransactionTrust::Hanging, 0, 4, None, true),
            (TransactionTrust::Hanging, 0, 4, Some(Abort), true),
        ];
        for case @ (trust, remote_end, epoch, result, expected) in table {
            let (open, producer) = (with(trust), Producer { epoch, ..PRODUCER });
            let marker = result.map(|result| ProducerMarker {
                producer,
                result,
                coordinator_epoch: 0,
                transaction_version: 2,
            });
            let is_held = match marker {
                Some(marker) => open.holds_marker(&marker, || remote_end),
                None => open.holds_batch(producer, || remote_end),
            };
            assert_eq!(is_held, expected, "{case:?}");
        }
    }

    #[test]
    fn the_result_of_a_check_does_not_apply_to_the_next_transaction_of_the_producer() {
        let open = with(TransactionTrust::Inherited);
        let checked = open.untrusted()[0];
        open.0
            .lock()
            .open(PRODUCER, TransactionTrust::Trusted, None);
        assert!(!open.set_trust(&checked, TransactionTrust::Hanging));
        assert!(!open.holds_batch(PRODUCER, || 0));
    }
}
