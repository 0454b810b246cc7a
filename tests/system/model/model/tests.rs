//! Each rule rejects the history that breaks it, and accepts the closest history that does not.

use bytes::Bytes;

use super::Isolation::{ReadCommitted, ReadUncommitted};
use super::*;
use crate::settings::{CleanupPolicy, Retention, TopicSettings};

const NOW_MS: i64 = 100_000;

/// A model with one topic. The timestamp of a record is 1000 times its id.
struct Scene(Model);

fn rule(result: Result<(), Violation>) -> Option<Rule> {
    result.err().map(|violation| violation.rule)
}

impl Scene {
    fn new(policy: CleanupPolicy) -> Self {
        Self::with(&TopicSettings {
            policy,
            ..TopicSettings::default()
        })
    }

    fn with(settings: &TopicSettings) -> Self {
        let mut model = Model::new(1);
        model.configure(0, settings);
        Self(model)
    }

    fn send(
        &mut self,
        key: &str,
        value: Option<&str>,
        transaction: Option<TransactionId>,
    ) -> RecordId {
        let payload = Payload {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
            timestamp_ms: self.0.records.len() as i64 * 1000,
        };
        self.0.send(0, payload, transaction, NOW_MS)
    }

    /// Writes an acknowledged record at the offset that equals its id.
    fn write(&mut self, key: &str, value: Option<&str>, transaction: Option<TransactionId>) {
        let id = self.send(key, value, transaction);
        self.0.acknowledge(&[id], id.0 as i64, NOW_MS).unwrap();
    }

    fn values(mut self, keys: &[&str]) -> Self {
        keys.iter().for_each(|key| self.write(key, Some("v"), None));
        self
    }

    /// A response for the offsets below `next_offset` that has these records, each at the offset that equals its id.
    fn response(&self, isolation: Isolation, ids: &[usize], next_offset: i64) -> Fetched {
        let record = |id: &usize| FetchedRecord {
            offset: *id as i64,
            content: Content::Visible(RecordId(*id), self.0.records[*id].payload.clone()),
        };
        Fetched {
            isolation,
            fetch_offset: 0,
            next_offset,
            log_start_offset: 0,
            records: ids.iter().map(record).collect(),
        }
    }

    fn check(&mut self, fetched: &Fetched) -> Option<Rule> {
        let before = self.0.before(0);
        rule(self.0.check_fetch(before, fetched, NOW_MS))
    }

    fn read(&mut self, ids: &[usize], next_offset: i64) -> Option<Rule> {
        self.check(&self.response(ReadUncommitted, ids, next_offset))
    }

    fn read_committed(&mut self, id: usize) -> Option<Rule> {
        let mut fetched = self.response(ReadCommitted, &[id], id as i64 + 1);
        fetched.fetch_offset = id as i64;
        self.check(&fetched)
    }

    fn read_as_aborted(&mut self, id: usize) -> Option<Rule> {
        let mut fetched = self.response(ReadCommitted, &[id], id as i64 + 1);
        fetched.fetch_offset = id as i64;
        let payload = self.0.records[id].payload.clone();
        fetched.records[0].content = Content::Aborted(RecordId(id), payload);
        self.check(&fetched)
    }

    fn log_start(&mut self, offset: i64) -> Option<Rule> {
        let before = self.0.before(0);
        rule(self.0.check_log_start(before, offset, NOW_MS))
    }

    fn look_up(&mut self, target_ms: i64, found: Option<(i64, i64)>) -> Option<Rule> {
        let before = self.0.before(0);
        rule(
            self.0
                .check_lookup(before, Lookup { target_ms, found }, NOW_MS),
        )
    }
}

#[test]
fn a_record_must_be_the_one_written_at_its_offset() {
    let scene = || Scene::new(CleanupPolicy::Delete).values(&["a", "b"]);
    assert_eq!(scene().read(&[0, 1], 2), None);
    let changes: [fn(&mut Vec<FetchedRecord>); 5] = [
        |records| records[0].content = records[1].content.clone(),
        |records| records[0].content = Content::Marker { timestamp_ms: 0 },
        |records| records.reverse(),
        |records| {
            if let Content::Visible(_, payload) = &mut records[1].content {
                payload.value = Some(Bytes::from_static(b"\0"));
            }
        },
        |records| {
            if let Content::Visible(id, _) = &mut records[1].content {
                *id = RecordId(7);
            }
        },
    ];
    for change in changes {
        let mut scene = scene();
        let mut fetched = scene.response(ReadUncommitted, &[0, 1], 2);
        change(&mut fetched.records);
        assert_eq!(scene.check(&fetched), Some(Rule::WrongRecord));
    }
}

#[test]
fn an_offset_is_acknowledged_for_one_record() {
    let mut scene = Scene::new(CleanupPolicy::Delete).values(&["a"]);
    let other = scene.send("b", Some("v"), None);
    assert_eq!(
        rule(scene.0.acknowledge(&[other], 0, NOW_MS)),
        Some(Rule::WrongRecord)
    );
}

#[test]
fn a_retry_is_appended_again_only_after_the_original_was_deleted() {
    for (deleted_below, expected) in [(0, Some(Rule::DuplicateRecord)), (1, None)] {
        let mut scene = Scene::new(CleanupPolicy::Delete).values(&["a"]);
        scene.0.request_deletion(0, deleted_below);
        assert_eq!(rule(scene.0.acknowledge(&[RecordId(0)], 0, NOW_MS)), None);
        assert_eq!(
            rule(scene.0.acknowledge(&[RecordId(0)], 5, NOW_MS)),
            expected
        );
    }
}

#[test]
fn an_acknowledged_record_must_not_be_skipped_or_cut_off() {
    let mut scene = Scene::new(CleanupPolicy::Delete).values(&["a", "a", "a"]);
    let before = scene.0.before(0);
    let gap = scene.response(ReadUncommitted, &[2], 3);
    let violation = scene.0.check_fetch(before, &gap, NOW_MS).unwrap_err();
    assert_eq!(
        (violation.rule, violation.lost_records),
        (Rule::MissingRecord, 2)
    );
    assert_eq!(
        rule(scene.0.check_end_offset(before, 2)),
        Some(Rule::MissingRecord)
    );
    assert_eq!(rule(scene.0.check_end_offset(before, 3)), None);
    assert_eq!(
        rule(scene.0.check_out_of_range(before, 1, NOW_MS)),
        Some(Rule::LogStart)
    );
}

#[test]
fn a_record_in_doubt_may_be_absent_until_it_is_read() {
    let mut scene = Scene::new(CleanupPolicy::Delete);
    scene.send("a", Some("v"), None);
    assert_eq!(scene.read(&[], 1), None);
    assert_eq!(scene.read(&[0], 1), None);
    assert_eq!(scene.read(&[], 1), Some(Rule::MissingRecord));
}

#[test]
fn compaction_keeps_the_last_committed_value_of_a_key() {
    let mut scene = Scene::new(CleanupPolicy::Compact).values(&["a", "a", "b"]);
    assert_eq!(scene.read(&[1, 2], 3), None);
    assert_eq!(scene.read(&[0, 2], 3), Some(Rule::MissingRecord));
    let transaction = scene.0.begin_transaction();
    scene.write("b", Some("v"), Some(transaction));
    assert_eq!(scene.read(&[1, 3], 4), Some(Rule::MissingRecord));
    scene.0.request_commit(transaction);
    assert_eq!(scene.read(&[1, 3], 4), None);
    scene.0.abort(transaction);
    assert_eq!(scene.read(&[1, 2], 4), None);
    assert_eq!(scene.read(&[1], 4), Some(Rule::MissingRecord));
}

#[test]
fn a_value_in_doubt_excuses_a_gap_only_until_the_audit() {
    let mut scene = Scene::new(CleanupPolicy::Compact).values(&["a"]);
    scene.send("a", Some("v"), None);
    let (before, gap) = (scene.0.before(0), scene.response(ReadUncommitted, &[], 1));
    assert_eq!(scene.check(&gap), None);
    let settled = scene.0.check_settled_fetch(before, &gap, NOW_MS);
    assert_eq!(rule(settled), Some(Rule::MissingRecord));
}

#[test]
fn a_tombstone_stays_for_its_retention_time() {
    let mut scene = Scene::with(&TopicSettings {
        policy: CleanupPolicy::Compact,
        delete_retention_ms: 1,
        ..TopicSettings::default()
    });
    scene.write("a", None, None);
    assert_eq!(scene.read(&[], 1), Some(Rule::MissingRecord));
    let (before, gap) = (scene.0.before(0), scene.response(ReadUncommitted, &[], 1));
    assert_eq!(rule(scene.0.check_fetch(before, &gap, NOW_MS + 1)), None);
}

#[test]
fn a_value_must_not_outlive_its_tombstone() {
    let mut scene = Scene::new(CleanupPolicy::Compact).values(&["a"]);
    scene.write("a", None, None);
    assert_eq!(scene.read(&[0, 1], 2), None);
    let earlier = scene.0.before(0);
    assert_eq!(scene.read(&[], 2), None);
    let slow = scene.response(ReadUncommitted, &[0], 1);
    assert_eq!(rule(scene.0.check_fetch(earlier, &slow, NOW_MS)), None);
    assert_eq!(scene.read(&[0], 1), Some(Rule::DeletedKeyReturned));
}

#[test]
fn read_committed_gets_exactly_the_committed_transactions() {
    let mut scene = Scene::new(CleanupPolicy::Delete);
    let [open, aborted, committed] = [(); 3].map(|()| scene.0.begin_transaction());
    for transaction in [open, aborted, committed] {
        scene.write("a", Some("v"), Some(transaction));
    }
    scene.0.abort(aborted);
    scene.0.confirm_commit(committed).unwrap();
    assert_eq!(scene.read(&[0, 1, 2], 3), None);
    assert_eq!(scene.read_committed(0), Some(Rule::AbortedRead));
    assert_eq!(scene.read_committed(1), Some(Rule::AbortedRead));
    assert_eq!(scene.read_as_aborted(1), None);
    assert_eq!(scene.read_committed(2), None);
    assert_eq!(scene.read_as_aborted(2), Some(Rule::CommittedHidden));
}

#[test]
fn the_first_read_of_a_transaction_in_doubt_binds_all_others() {
    let in_doubt = || {
        let mut scene = Scene::new(CleanupPolicy::Delete);
        let transaction = scene.0.begin_transaction();
        scene.write("a", Some("v"), Some(transaction));
        scene.write("b", Some("v"), Some(transaction));
        scene.0.request_commit(transaction);
        (scene, transaction)
    };
    let (mut scene, _) = in_doubt();
    assert_eq!(scene.read_committed(0), None);
    assert_eq!(scene.read_as_aborted(1), Some(Rule::CommittedHidden));
    let (mut scene, transaction) = in_doubt();
    assert_eq!(scene.read_as_aborted(0), None);
    assert_eq!(scene.read_committed(1), Some(Rule::AbortedRead));
    assert_eq!(
        rule(scene.0.confirm_commit(transaction)),
        Some(Rule::CommittedHidden)
    );
}

#[test]
fn the_log_start_follows_delete_records() {
    let mut scene = Scene::new(CleanupPolicy::Delete).values(&["a", "b", "c"]);
    assert_eq!(scene.log_start(1), Some(Rule::LogStart));
    scene.0.request_deletion(0, 2);
    assert_eq!(
        [0, 2, 3].map(|o| scene.log_start(o)),
        [None, None, Some(Rule::LogStart)]
    );
    scene.0.confirm_deletion(0, 2);
    assert_eq!(scene.log_start(1), Some(Rule::LogStart));
}

#[test]
fn retention_by_time_deletes_only_old_records_and_only_under_the_delete_policy() {
    let retention = Retention {
        ms: Some(NOW_MS - 1_500),
        bytes: None,
    };
    for (policy, highest) in [
        (CleanupPolicy::CompactDelete, 2),
        (CleanupPolicy::Compact, 0),
    ] {
        let settings = TopicSettings {
            policy,
            retention,
            ..TopicSettings::default()
        };
        let mut scene = Scene::with(&settings).values(&["a", "b", "c"]);
        assert_eq!(scene.log_start(highest), None);
        assert_eq!(scene.log_start(highest + 1), Some(Rule::LogStart));
    }
}

#[test]
fn local_retention_moves_the_log_start_only_after_tiering_is_disabled() {
    let mut settings = TopicSettings {
        tiered: true,
        ..TopicSettings::default()
    };
    settings.local_retention.bytes = Some(150_000);
    let mut scene = Scene::with(&settings);
    for _ in 0..4 {
        scene.write("a", Some(&"v".repeat(100_000)), None);
    }
    assert_eq!(scene.log_start(1), Some(Rule::LogStart));
    settings.tiered = false;
    scene.0.configure(0, &settings);
    assert_eq!(
        [2, 3].map(|o| scene.log_start(o)),
        [None, Some(Rule::LogStart)]
    );
}

#[test]
fn disabling_deletes_no_record_that_was_written_after_local_retention_ended() {
    let mut settings = TopicSettings {
        tiered: true,
        ..TopicSettings::default()
    };
    settings.local_retention.ms = Some(1);
    let mut scene = Scene::with(&settings).values(&["a", "b"]);
    settings.local_retention.ms = None;
    scene.0.configure(0, &settings);
    scene.0.confirm_settings(0, 2);
    let mut scene = scene.values(&["c", "d"]);
    settings.tiered = false;
    scene.0.configure(0, &settings);
    assert_eq!(
        [2, 3].map(|o| scene.log_start(o)),
        [None, Some(Rule::LogStart)]
    );
}

#[test]
fn retention_of_a_tiered_topic_is_never_taken_back() {
    for (tiered, expected) in [(true, Some(Rule::LogStart)), (false, None)] {
        let mut settings = TopicSettings {
            tiered,
            ..TopicSettings::default()
        };
        settings.retention.ms = Some(1);
        let mut scene = Scene::with(&settings).values(&["a", "b", "c"]);
        assert_eq!([2, 1].map(|o| scene.log_start(o)), [None, expected]);
    }
}

#[test]
fn a_look_up_returns_the_first_record_that_is_not_older() {
    let mut scene = Scene::new(CleanupPolicy::Delete).values(&["a", "b", "c"]);
    assert_eq!(scene.look_up(500, Some((1, 1000))), None);
    assert_eq!(scene.look_up(2001, None), None);
    for wrong in [Some((0, 0)), Some((2, 2000)), Some((1, 999)), None] {
        assert_eq!(scene.look_up(500, wrong), Some(Rule::TimestampLookup));
    }
}

#[test]
fn a_look_up_in_a_compacted_log_equals_a_scan() {
    let scene = Scene::new(CleanupPolicy::Compact).values(&["a", "a", "a", "a"]);
    let scan = scene.response(ReadUncommitted, &[0, 2, 3], 4).records;
    let check = |offset| {
        let found = Some((offset, offset * 1000));
        let lookup = Lookup {
            target_ms: 500,
            found,
        };
        rule(check_lookup_against_scans(0, lookup, &scan, &scan))
    };
    let wrong = Some(Rule::TimestampLookup);
    assert_eq!([1, 2, 3].map(check), [wrong, None, wrong]);
}

#[test]
fn a_consumer_group_has_its_last_committed_offset() {
    let mut model = Model::new(1);
    assert_eq!(rule(model.check_committed_offset("g", 0, -1)), None);
    model.commit_offset("g", 0, 5);
    model.commit_offset("g", 0, 3);
    assert_eq!(rule(model.check_committed_offset("g", 0, 3)), None);
    assert_eq!(
        rule(model.check_committed_offset("g", 0, 5)),
        Some(Rule::CommittedOffset)
    );
}

#[test]
fn a_share_group_settles_every_record_and_gets_none_again() {
    let mut model = Scene::new(CleanupPolicy::Delete).values(&["a", "b"]).0;
    let record = Delivered {
        offset: 0,
        id: RecordId(0),
        payload: model.records[0].payload.clone(),
    };
    model.request_settlement(0, 0);
    let concurrent = model.before(0);
    model.confirm_settlement(0, 0);
    let later = model.before(0);
    assert_eq!(
        rule(model.check_delivery(concurrent, &record, NOW_MS)),
        None
    );
    assert_eq!(
        rule(model.check_delivery(later, &record, NOW_MS)),
        Some(Rule::ShareRedelivery)
    );
    assert_eq!(rule(model.check_share_start(0, 1, NOW_MS)), None);
    assert_eq!(
        rule(model.check_share_start(0, 2, NOW_MS)),
        Some(Rule::ShareRecordLost)
    );
}
