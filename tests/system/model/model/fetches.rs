//! The check of one fetch response against the model.

use super::removal::Compacted;
use super::{Before, Entry, Model, Outcome, Payload, RecordId};
use crate::violation::{Rule, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    Marker {
        timestamp_ms: i64,
    },
    Visible(RecordId, Payload),
    /// A record that a `read_committed` consumer drops, because the response lists its transaction as aborted.
    Aborted(RecordId, Payload),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRecord {
    pub offset: i64,
    pub content: Content,
}

impl FetchedRecord {
    pub fn timestamp_ms(&self) -> i64 {
        match &self.content {
            Content::Marker { timestamp_ms } => *timestamp_ms,
            Content::Visible(_, payload) | Content::Aborted(_, payload) => payload.timestamp_ms,
        }
    }
}

/// A response without an error, as a consumer decodes it.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub isolation: Isolation,
    pub fetch_offset: i64,
    /// The offset of the consumer's next fetch.
    pub next_offset: i64,
    pub log_start_offset: i64,
    /// The records from `fetch_offset` on, in the order of the response.
    pub records: Vec<FetchedRecord>,
}

impl Model {
    /// Checks the records of a response, and the offsets that it skips.
    pub fn check_fetch(
        &mut self,
        before: Before,
        fetched: &Fetched,
        now_ms: i64,
    ) -> Result<(), Violation> {
        self.check_records(before, fetched, now_ms)?;
        self.check_gaps(before, fetched, Isolation::ReadUncommitted, now_ms)
    }

    /// The same for a search of the console, which drops aborted records by itself.
    pub fn check_search(
        &mut self,
        before: Before,
        found: &Fetched,
        now_ms: i64,
    ) -> Result<(), Violation> {
        self.check_records(before, found, now_ms)?;
        self.check_gaps(before, found, found.isolation, now_ms)
    }

    fn check_records(
        &mut self,
        before: Before,
        fetched: &Fetched,
        now_ms: i64,
    ) -> Result<(), Violation> {
        self.check_log_start(before, fetched.log_start_offset, now_ms)?;
        let topic = before.topic;
        if !fetched.records.is_sorted_by(|a, b| a.offset < b.offset) {
            let detail = format!(
                "t{topic} has offsets out of order behind {}",
                fetched.fetch_offset
            );
            return Err(Rule::WrongRecord.broken(detail));
        }
        for FetchedRecord { offset, content } in &fetched.records {
            match content {
                Content::Marker { .. } => {
                    self.occupy(topic, *offset, Entry::Marker)?;
                }
                Content::Visible(id, payload) => {
                    self.check_record(before, *offset, *id, payload, now_ms)?;
                    if fetched.isolation == Isolation::ReadCommitted {
                        self.check_committed(*offset, *id)?;
                    }
                    self.check_not_deleted(before, *offset, *id)?;
                }
                Content::Aborted(id, payload) => {
                    self.check_record(before, *offset, *id, payload, now_ms)?;
                    self.check_aborted(*offset, *id)?;
                }
            }
        }
        Ok(())
    }

    /// Runs the checks of responses that were read after the last request had ended and a full scan had followed. A
    /// record that timed out and was never read then excuses no gap.
    pub fn check_settled_fetch(
        &mut self,
        before: Before,
        fetched: &Fetched,
        now_ms: i64,
    ) -> Result<(), Violation> {
        self.settled = true;
        let checked = self.check_fetch(before, fetched, now_ms);
        self.settled = false;
        checked
    }

    pub(super) fn check_record(
        &mut self,
        before: Before,
        offset: i64,
        id: RecordId,
        payload: &Payload,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let topic = before.topic;
        let sent = self.records.get(id.0).filter(|sent| sent.topic == topic);
        if sent.is_none_or(|sent| sent.payload != *payload) {
            let detail = format!("t{topic} has {id:?} at offset {offset}, but not as it was sent");
            return Err(Rule::WrongRecord.broken(detail));
        }
        self.place(id, offset, now_ms)
    }

    pub(super) fn check_committed(&mut self, offset: i64, id: RecordId) -> Result<(), Violation> {
        let record = &self.records[id.0];
        let Some(transaction) = record.transaction else {
            return Ok(());
        };
        match self.outcome(record) {
            Outcome::Committed | Outcome::InDoubt => self.confirm_commit(transaction),
            outcome => Err(Rule::AbortedRead.broken(format!(
                "read_committed got offset {offset} of t{}, and {transaction:?} is {outcome:?}",
                record.topic
            ))),
        }
    }

    fn check_aborted(&mut self, offset: i64, id: RecordId) -> Result<(), Violation> {
        let record = &self.records[id.0];
        match record.transaction {
            Some(transaction) if self.outcome(record) != Outcome::Committed => {
                self.abort(transaction);
                Ok(())
            }
            transaction => Err(Rule::CommittedHidden
                .broken(format!(
                    "offset {offset} of t{} is listed as aborted, and {transaction:?} is committed",
                    record.topic
                ))
                .losing(1)),
        }
    }

    /// After a tombstone is gone, an older value of its key would never be deleted by a consumer.
    fn check_not_deleted(
        &self,
        before: Before,
        offset: i64,
        id: RecordId,
    ) -> Result<(), Violation> {
        let (topic, record) = (before.topic, &self.records[id.0]);
        let key = &record.payload.key;
        let is_value = record.payload.value.is_some() && self.outcome(record) == Outcome::Committed;
        match self.logs[topic].removed_tombstones.get(key) {
            Some((tombstone, tick)) if is_value && offset < *tombstone && *tick < before.tick => {
                Err(Rule::DeletedKeyReturned.broken(format!(
                    "t{topic} has a value of {key:?} at offset {offset}, and its tombstone at {tombstone} is gone"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Every known record that the response skips needs a reason. `listed` says which records the response must have.
    fn check_gaps(
        &mut self,
        before: Before,
        fetched: &Fetched,
        listed: Isolation,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let topic = before.topic;
        let start = fetched.fetch_offset.max(fetched.log_start_offset);
        let (mut missing, mut tombstones) = (Vec::new(), Vec::new());
        for (offset, record) in self.records_in(topic, start, fetched.next_offset) {
            let found = fetched.records.binary_search_by_key(&offset, |r| r.offset);
            if found.is_ok()
                || listed == Isolation::ReadCommitted && self.outcome(record) != Outcome::Committed
            {
                continue;
            }
            let key = record.payload.key.clone();
            match self.compacted(offset, record, now_ms) {
                None => missing.push((offset, key)),
                Some(Compacted::ExpiredTombstone) => tombstones.push((offset, key)),
                Some(Compacted::NotCommitted | Compacted::Superseded) => {}
            }
        }
        if let (Some((first, key)), Some((last, _))) = (missing.first(), missing.last()) {
            let detail = format!(
                "a fetch of t{topic} at {} skips {} records, offsets {first} (key {key:?}) to {last}",
                fetched.fetch_offset,
                missing.len()
            );
            return Err(Rule::MissingRecord.broken(detail).losing(missing.len()));
        }
        for (offset, key) in tombstones {
            let removed = (offset, self.tick);
            let known = self.logs[topic].removed_tombstones.entry(key);
            let known = known.or_insert(removed);
            if known.0 < offset {
                *known = removed;
            }
        }
        Ok(())
    }
}
