//! The checks of one share group, which reads every topic from its start with `read_committed`.

use std::collections::HashSet;

use bytes::Bytes;

use super::{Before, Model, Outcome, Payload, RecordId, TopicId};
use crate::violation::{Rule, Violation};

/// A record that a member has acquired.
#[derive(Clone, Debug)]
pub struct Delivered {
    pub offset: i64,
    pub id: RecordId,
    pub payload: Payload,
}

pub struct DeadLetter {
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

impl Model {
    /// Registers the acknowledgement that a record is about to get; `rejected` is `None` for an acceptance.
    pub fn request_verdict(&mut self, topic: TopicId, offset: i64, rejected: Option<Payload>) {
        let known = self.logs[topic]
            .share_rejected
            .entry(offset)
            .or_insert(rejected.clone());
        *known = known.take().and(rejected);
    }

    /// Checks the dead letters once the group has passed every record. A dead letter lacks its
    /// record only if that may have left the log.
    pub fn check_dead_letters(
        &self,
        topic: TopicId,
        letters: &[DeadLetter],
        now_ms: i64,
    ) -> Result<(), Violation> {
        let log = &self.logs[topic];
        let broken = |offset, problem| {
            Err(Rule::DeadLetter.broken(format!("offset {offset} of t{topic} {problem}")))
        };
        for DeadLetter { offset, key, value } in letters {
            let Some(Some(payload)) = log.share_rejected.get(offset) else {
                continue;
            };
            let may_be_gone = !self.is_kept(topic, *offset, now_ms);
            let is_equal =
                key.clone().unwrap_or_default() == payload.key && *value == payload.value;
            if !(is_equal || may_be_gone && key.is_none() && value.is_none()) {
                return broken(offset, "has a dead letter with another record");
            }
        }
        let written: HashSet<_> = letters.iter().map(|letter| letter.offset).collect();
        let mut rejected = log
            .share_rejected
            .iter()
            .filter(|(_, payload)| payload.is_some());
        let is_confirmed = |offset| log.share_settled.get(offset).is_some_and(Option::is_some);
        match rejected.find(|(offset, _)| {
            is_confirmed(*offset)
                && !written.contains(offset)
                && self.is_kept(topic, **offset, now_ms)
        }) {
            Some((offset, _)) => broken(offset, "was rejected, and has no dead letter"),
            None => Ok(()),
        }
    }

    fn is_kept(&self, topic: TopicId, offset: i64, now_ms: i64) -> bool {
        let mut kept = self.records_in(
            topic,
            self.deletable_below(topic, now_ms).max(offset),
            offset + 1,
        );
        kept.any(|(at, record)| self.compacted(at, record, now_ms).is_none())
    }

    pub fn check_delivery(
        &mut self,
        before: Before,
        record: &Delivered,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let (topic, offset) = (before.topic, record.offset);
        self.check_record(before, offset, record.id, &record.payload, now_ms)?;
        self.check_committed(offset, record.id)?;
        match self.logs[topic].share_settled.get(&offset) {
            Some(Some(tick)) if *tick < before.tick => Err(Rule::ShareRedelivery.broken(format!(
                "offset {offset} of t{topic} was delivered after a confirmed acknowledgement"
            ))),
            _ => Ok(()),
        }
    }

    /// Registers that a record is about to be accepted or rejected.
    pub fn request_settlement(&mut self, topic: TopicId, offset: i64) {
        self.logs[topic].share_settled.entry(offset).or_default();
    }

    pub fn confirm_settlement(&mut self, topic: TopicId, offset: i64) {
        self.logs[topic]
            .share_settled
            .entry(offset)
            .or_default()
            .get_or_insert(self.tick);
    }

    /// Checks the start offset of the group: every record below it was settled, or may have left the log.
    pub fn check_share_start(
        &self,
        topic: TopicId,
        start_offset: i64,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let records = self.records_in(topic, self.deletable_below(topic, now_ms), start_offset);
        let lost = records.filter(|(offset, record)| {
            self.outcome(record) == Outcome::Committed
                && !self.logs[topic].share_settled.contains_key(offset)
                && self.compacted(*offset, record, now_ms).is_none()
        });
        let lost: Vec<_> = lost.map(|(offset, _)| offset).collect();
        let Some(first) = lost.first() else {
            return Ok(());
        };
        let detail = format!(
            "the share group starts at {start_offset} of t{topic}, and no member has settled {} records from {first} on",
            lost.len()
        );
        Err(Rule::ShareRecordLost.broken(detail).losing(lost.len()))
    }
}
