//! The interface of a coordinator's state machine, which decides and does no I/O.

use strandline_coordinator::BatchKind;
use strandline_coordinator::RecordDecodeError;
use strandline_coordinator::transaction::TransactionRecordError;
use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{Record, RecordToWrite, TransactionResult};
use thiserror::Error;

/// Identifies a request that waits for its response.
pub type Token = u64;

/// The result of one step: responses that may be sent now, and records that must be committed
/// first.
pub struct Turn<M: Machine> {
    pub replies: Vec<(Token, M::Reply)>,
    pub appends: Vec<M::Append>,
}

impl<M: Machine> Default for Turn<M> {
    fn default() -> Self {
        Self {
            replies: Vec::new(),
            appends: Vec::new(),
        }
    }
}

impl<M: Machine> Turn<M> {
    pub fn merge(&mut self, other: Self) {
        self.replies.extend(other.replies);
        self.appends.extend(other.appends);
    }
}

/// The state of one partition of a coordinator's topic. A durable change is first a record, and
/// [`Machine::committed`] replays the record as [`Machine::load`] does.
pub trait Machine: Sized + Send + 'static {
    type Reply: Send + 'static;
    /// Records, and what follows when they are committed.
    type Append: Send + 'static;

    /// Replays one record. `producer` is set if a transaction wrote the record. After an error, the
    /// record is skipped.
    fn load(&mut self, record: &Record, producer: Option<i64>, now: Now) -> Result<(), LoadError>;
    /// Replays the end of a producer's transaction.
    fn load_end(&mut self, _producer_id: i64, _result: TransactionResult, _now: Now) {}
    /// Called when the whole log has been replayed.
    fn finish_load(&mut self, now: Now) -> Turn<Self>;
    /// The records of an append. Their timestamps are set when they are written.
    fn records(append: &Self::Append) -> Vec<RecordToWrite>;
    /// The kind of batch for the records. Appends of one kind may share a batch.
    fn kind(_append: &Self::Append) -> BatchKind {
        BatchKind::Plain
    }
    fn committed(&mut self, append: Self::Append, now: Now) -> Turn<Self>;
    /// Called when the log has rejected the records.
    fn failed(&mut self, append: Self::Append, error: ErrorCode, now: Now) -> Turn<Self>;
    /// When [`Machine::tick`] has something to do next.
    fn next_deadline(&self) -> Option<MonotonicMs>;
    fn tick(&mut self, now: Now) -> Turn<Self>;
    /// Periodic work, such as expiration.
    fn upkeep(&mut self, now: Now) -> Turn<Self>;
    fn topic_deleted(&mut self, topic: &str) -> Turn<Self>;
}

/// A record that a coordinator does not understand.
#[derive(Debug, Error)]
pub enum LoadError {
    #[error("a record has no key")]
    NoKey,
    #[error(transparent)]
    Group(#[from] RecordDecodeError),
    #[error(transparent)]
    Transaction(#[from] TransactionRecordError),
}
