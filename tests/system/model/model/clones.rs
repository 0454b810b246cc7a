//! The checks of a clone against its source, and the facts that a restore takes back.

use super::{Before, Content, Fetched, Model, Outcome, SentRecord, TopicId};
use crate::violation::{Rule, Violation};

#[derive(Clone)]
pub struct ClonedTopic {
    pub topic: TopicId,
    /// The source, and the transactions, before the request.
    pub source: Before,
    outcomes: Vec<Outcome>,
}

impl Model {
    pub fn begin_clone(&mut self, source: TopicId) -> ClonedTopic {
        ClonedTopic {
            source: self.before(source),
            topic: self.logs.len() * (1 + self.tick as usize) + source,
            outcomes: self.transactions.clone(),
        }
    }

    /// A transaction that was open at the request may be aborted in the clone, whatever its result in the source.
    pub fn check_clone(
        &mut self,
        clone: &ClonedTopic,
        fetched: &Fetched,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let (source, mut visible) = (clone.source.topic, Vec::new());
        for record in &fetched.records {
            if let Content::Visible(id, payload) = &record.content {
                self.check_record(clone.source, record.offset, *id, payload, now_ms)?;
                self.check_committed(record.offset, *id)?;
                visible.push(record.offset);
            }
        }
        let was_committed = |record: &SentRecord| {
            record
                .transaction
                .is_none_or(|id| clone.outcomes.get(id.0) == Some(&Outcome::Committed))
        };
        let start = fetched.fetch_offset.max(
            fetched
                .log_start_offset
                .min(self.deletable_below(source, now_ms)),
        );
        let missing = self
            .records_in(
                source,
                start,
                fetched.next_offset.min(clone.source.end_offset),
            )
            .find(|(offset, record)| {
                was_committed(record)
                    && visible.binary_search(offset).is_err()
                    && self.compacted(*offset, record, now_ms).is_none()
            });
        missing.map_or(Ok(()), |(offset, _)| {
            Err(Rule::MissingRecord.broken(format!(
                "clone t{} lacks offset {offset} of t{source}",
                clone.topic
            )))
        })
    }

    /// Retention and compaction may have gone on after the records were uploaded.
    pub fn note_restore(&mut self) {
        for log in &mut self.logs {
            log.reported_log_start = 0;
            log.removed_tombstones.clear();
        }
    }
}
