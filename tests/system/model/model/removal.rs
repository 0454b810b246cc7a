//! The records that retention, DeleteRecords and compaction may have removed, and the check of the log start offset.

use super::{Before, Model, Outcome, SentRecord, TopicId};
use crate::settings::{CleanupPolicy, Retention, TopicSettings};
use crate::violation::{Rule, Violation};

/// Upper bound of the bytes that an offset takes besides key and value: a batch header, a record header, a codec's frame.
const OVERHEAD_BYTES: i64 = 200;
/// The same for the footer of a Parquet file, which may have only one offset.
const FOOTER_BYTES: i64 = 2_000;
/// Upper bound of the bytes of markers that no reader has seen yet.
const UNSEEN_MARKER_BYTES: i64 = 8 << 10;

/// The removals that any configuration or request of the past permitted.
#[derive(Default)]
pub(super) struct Permissions {
    requested_below: i64,
    retention: Retention,
    local_retentions: Vec<LocalRetention>,
    /// The lowest `delete.retention.ms` under compaction; `None` if the topic was never compacted.
    delete_retention_ms: Option<i64>,
    tiered: bool,
    untiered: bool,
    parquet: bool,
}

/// A local retention that was in force for some time.
struct LocalRetention {
    limits: Retention,
    /// The end of the log after the next settings were acknowledged. Only segments that were
    /// uploaded by then can have left a disk under these limits.
    until_offset: i64,
    /// Tiered storage was disabled afterwards, which deleted the other copy of those segments.
    is_final: bool,
}

/// The reason why compaction may have removed a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compacted {
    NotCommitted,
    Superseded,
    ExpiredTombstone,
}

impl Model {
    /// Registers settings that are about to be sent.
    pub fn configure(&mut self, topic: TopicId, settings: &TopicSettings) {
        let permissions = &mut self.logs[topic].permissions;
        if settings.policy != CleanupPolicy::Compact {
            permissions.retention = permissions.retention.tightest(settings.retention);
        }
        if settings.policy != CleanupPolicy::Delete {
            let lowest = permissions.delete_retention_ms.unwrap_or(i64::MAX);
            permissions.delete_retention_ms = Some(lowest.min(settings.delete_retention_ms));
        }
        if settings.tiered {
            permissions.local_retentions.push(LocalRetention {
                limits: settings.effective_local_retention(),
                until_offset: i64::MAX,
                is_final: false,
            });
            permissions.tiered = true;
        } else {
            for local in &mut permissions.local_retentions {
                local.is_final = true;
            }
            permissions.untiered = true;
        }
    }

    /// Registers that the last settings were acknowledged, and that the log ended at `end_offset`
    /// afterwards.
    pub fn confirm_settings(&mut self, topic: TopicId, end_offset: i64) {
        let mut all = self.logs[topic].permissions.local_retentions.iter_mut();
        let last = all.next_back().filter(|last| last.is_final);
        for replaced in all.chain(last) {
            replaced.until_offset = replaced.until_offset.min(end_offset);
        }
    }

    /// Registers that the Parquet format is about to be requested.
    pub fn permit_parquet(&mut self, topic: TopicId) {
        self.logs[topic].permissions.parquet = true;
    }

    /// Registers a DeleteRecords that is about to be sent.
    pub fn request_deletion(&mut self, topic: TopicId, offset: i64) {
        let requested = &mut self.logs[topic].permissions.requested_below;
        *requested = offset.max(*requested);
    }

    pub fn confirm_deletion(&mut self, topic: TopicId, offset: i64) {
        let deleted = &mut self.logs[topic].deleted_below;
        *deleted = offset.max(*deleted);
    }

    /// Whether a remote segment and a local one may differ: each replica compacts its own log, and one of them copies.
    pub fn tiers_may_differ(&self, topic: TopicId) -> bool {
        let permissions = &self.logs[topic].permissions;
        permissions.tiered && permissions.delete_retention_ms.is_some()
    }

    /// Checks a log start offset that a leader reported.
    pub fn check_log_start(
        &mut self,
        before: Before,
        log_start_offset: i64,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let (topic, deleted) = (before.topic, before.deleted_below);
        if log_start_offset < deleted {
            return Err(Rule::LogStart.broken(format!(
                "t{topic} starts at {log_start_offset} after DeleteRecords({deleted}) was acknowledged"
            )));
        }
        let log = &mut self.logs[topic];
        // DeleteRecords and the retention of a topic without tiering take effect at the leader first.
        let is_committed = !log.permissions.untiered && log.permissions.requested_below == 0;
        if is_committed && log_start_offset < before.log_start_offset {
            return Err(Rule::LogStart.broken(format!(
                "t{topic} starts at {log_start_offset}, and its tiered log started at {}",
                before.log_start_offset
            )));
        }
        log.reported_log_start = log.reported_log_start.max(log_start_offset);
        self.check_deleted_below(topic, log_start_offset, now_ms)
    }

    /// Checks that a fetch at `offset` may fail with OFFSET_OUT_OF_RANGE.
    pub fn check_out_of_range(
        &mut self,
        before: Before,
        offset: i64,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let checked = self.check_deleted_below(before.topic, offset + 1, now_ms);
        checked.map_err(|violation| Violation {
            detail: format!(
                "offset {offset} is out of range, as if {}",
                violation.detail
            ),
            ..violation
        })
    }

    fn check_deleted_below(
        &mut self,
        topic: TopicId,
        offset: i64,
        now_ms: i64,
    ) -> Result<(), Violation> {
        if offset <= self.logs[topic].checked_log_start {
            return Ok(());
        }
        let limit = self.deletable_below(topic, now_ms);
        if offset > limit {
            let lost = self.records_in(topic, limit, offset).count();
            let detail = format!(
                "t{topic} starts at {offset}; retention and DeleteRecords permit {limit} at most"
            );
            return Err(Rule::LogStart.broken(detail).losing(lost));
        }
        self.logs[topic].checked_log_start = offset;
        Ok(())
    }

    /// The highest log start offset that is permitted.
    pub(super) fn deletable_below(&self, topic: TopicId, now_ms: i64) -> i64 {
        let log = &self.logs[topic];
        let requested = log.permissions.requested_below.max(log.checked_log_start);
        let mut limit = self.expired_below(topic, log.permissions.retention, requested, now_ms);
        for local in &log.permissions.local_retentions {
            if local.is_final && local.until_offset > limit {
                let expired = self.expired_below(topic, local.limits, limit, now_ms);
                limit = expired.min(local.until_offset);
            }
        }
        limit
    }

    /// The highest offset to which `retention` may move a log start that is at `start`.
    fn expired_below(&self, topic: TopicId, retention: Retention, start: i64, now_ms: i64) -> i64 {
        if retention == Retention::default() {
            return start;
        }
        let by_size = retention.bytes.map_or(0, |b| self.excess_below(topic, b));
        let mut records = self.records_in(topic, start.max(by_size), i64::MAX);
        let kept = records.find(|(offset, record)| {
            // The age of a segment is that of the records which compaction left in it.
            retention.ms.is_none_or(|ms| {
                record.payload.timestamp_ms + ms > now_ms
                    && self.compacted(*offset, record, now_ms).is_none()
            })
        });
        kept.map_or(i64::MAX, |(offset, _)| offset)
    }

    /// The offset below which every record may be followed by `retention_bytes` of log.
    fn excess_below(&self, topic: TopicId, retention_bytes: i64) -> i64 {
        let bytes = |record: &SentRecord| {
            let payload = &record.payload;
            let bytes = payload.key.len() + payload.value.as_ref().map_or(0, bytes::Bytes::len);
            // A codec makes random bytes a little longer.
            (bytes + bytes / 32) as i64
        };
        let unplaced = self.records.iter();
        let unplaced = unplaced.filter(|r| r.topic == topic && r.unacknowledged);
        let mut behind = UNSEEN_MARKER_BYTES;
        behind += unplaced.map(|r| bytes(r) + OVERHEAD_BYTES).sum::<i64>();
        let end_offset = self.logs[topic].end_offset();
        let footer_bytes = i64::from(self.logs[topic].permissions.parquet) * FOOTER_BYTES;
        for (offset, record) in self.records_in(topic, 0, end_offset).rev() {
            if behind + (end_offset - offset) * (OVERHEAD_BYTES + footer_bytes) >= retention_bytes {
                return offset + 1;
            }
            behind += bytes(record);
        }
        0
    }

    /// Why compaction may have removed the record at `offset`, if it may have.
    pub(super) fn compacted(
        &self,
        offset: i64,
        record: &SentRecord,
        now_ms: i64,
    ) -> Option<Compacted> {
        let log = &self.logs[record.topic];
        let delete_retention_ms = log.permissions.delete_retention_ms?;
        if self.outcome(record) != Outcome::Committed {
            return Some(Compacted::NotCommitted);
        }
        let is_expired_tombstone = |record: &SentRecord| {
            record.payload.value.is_none() && record.sent_ms + delete_retention_ms <= now_ms
        };
        let supersedes = |other: &SentRecord| {
            // Once the model is settled, a record that no reader saw either never landed or was a tombstone that is gone.
            let may_follow = other.unacknowledged && (!self.settled || is_expired_tombstone(other));
            let follows = other.offset.map_or(may_follow, |other_offset| {
                other_offset > offset || may_follow && self.may_land_again(other)
            });
            follows && matches!(self.outcome(other), Outcome::Committed | Outcome::InDoubt)
        };
        let mut same_key = log.by_key[&record.payload.key].iter().rev();
        if same_key.any(|id| supersedes(&self.records[id.0])) {
            Some(Compacted::Superseded)
        } else {
            is_expired_tombstone(record).then_some(Compacted::ExpiredTombstone)
        }
    }

    /// A retry is appended again only if the first copy was deleted.
    fn may_land_again(&self, record: &SentRecord) -> bool {
        let permissions = &self.logs[record.topic].permissions;
        let mut local = permissions.local_retentions.iter();
        permissions.requested_below > 0
            || permissions.retention != Retention::default()
            || local.any(|local| local.is_final && local.limits != Retention::default())
    }
}
