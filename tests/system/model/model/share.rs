//! The checks of one share group, which reads every topic from its start with `read_committed`.

use super::{Before, Model, Outcome, Payload, RecordId, TopicId};
use crate::violation::{Rule, Violation};

/// A record that a member has acquired.
#[derive(Clone, Debug)]
pub struct Delivered {
    pub offset: i64,
    pub id: RecordId,
    pub payload: Payload,
}

impl Model {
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
