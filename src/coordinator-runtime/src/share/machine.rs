//! The share coordinator as a machine of the common runtime.

use strandline_coordinator::share::{ShareCoordinator, ShareOutcome, StateAppend, StateResult};
use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{Record, RecordToWrite};

use crate::runtime::{LoadError, Machine, Turn};

impl From<ShareOutcome> for Turn<ShareCoordinator> {
    fn from(ShareOutcome { replies, appends }: ShareOutcome) -> Self {
        Self { replies, appends }
    }
}

/// The coordinator has no timers. `cleanup` removes the state of deleted topics.
impl Machine for ShareCoordinator {
    type Reply = StateResult;
    type Append = StateAppend;

    fn load(&mut self, record: &Record, _: Option<i64>, _: Now) -> Result<(), LoadError> {
        let key = record.key.as_ref().ok_or(LoadError::NoKey)?;
        Ok(ShareCoordinator::load(self, key, record.value.as_ref())?)
    }

    fn finish_load(&mut self, _: Now) -> Turn<Self> {
        Turn::default()
    }

    fn records(append: &StateAppend) -> Vec<RecordToWrite> {
        let records = append.log_records().map(|(key, value)| RecordToWrite {
            key: Some(key),
            value,
            ..RecordToWrite::default()
        });
        records.collect()
    }

    fn committed(&mut self, append: StateAppend, now: Now) -> Turn<Self> {
        ShareCoordinator::committed(self, append, now).into()
    }

    fn failed(&mut self, append: StateAppend, error: ErrorCode, _: Now) -> Turn<Self> {
        ShareCoordinator::failed(self, append, error).into()
    }

    fn next_deadline(&self) -> Option<MonotonicMs> {
        None
    }

    fn tick(&mut self, _: Now) -> Turn<Self> {
        Turn::default()
    }

    fn upkeep(&mut self, _: Now) -> Turn<Self> {
        Turn::default()
    }

    fn topic_deleted(&mut self, _: &str) -> Turn<Self> {
        Turn::default()
    }
}
