//! Offset commits, deletion and expiry in consumer groups.

use strandline_types::TopicPartition;

use super::*;

fn commits(topic: &str, partition: i32) -> Vec<CommitPartition> {
    let offset = OffsetAndMetadata {
        offset: 7,
        leader_epoch: -1,
        metadata: String::new(),
        commit_timestamp_ms: 0,
        expire_timestamp_ms: None,
    };
    vec![CommitPartition {
        topic: topic.into(),
        partition,
        offset,
    }]
}

fn commit(h: &mut Harness, member: &MemberIdentity, topic: &str, partition: i32) -> ErrorCode {
    match h.run(|c, now| c.commit_offsets(0, "g", member, commits(topic, partition), now)) {
        Reply::OffsetCommit(codes) => codes[0],
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_epoch_commits_only_partitions_that_the_member_has_had_since() {
    let mut h = Harness::new(&[("t", 1)]);
    h.send(&join_request("a", &["t"])).unwrap();
    h.change(|cluster| cluster.topics.get_mut("t").unwrap().1 = 2);
    assert_eq!(h.told(&beat("a", 2)).0, 3);
    for (member, epoch, partition, expected) in [
        ("a", 3, 1, ErrorCode::None),
        ("a", 2, 0, ErrorCode::None),
        ("a", 2, 1, ErrorCode::StaleMemberEpoch),
        ("a", 1, 0, ErrorCode::StaleMemberEpoch),
        ("a", 4, 0, ErrorCode::StaleMemberEpoch),
        ("b", 3, 0, ErrorCode::UnknownMemberId),
        ("", -1, 0, ErrorCode::UnknownMemberId),
    ] {
        assert_eq!(
            commit(&mut h, &identity(member, epoch), "t", partition),
            expected
        );
    }
    let kind = BatchKind::Transaction {
        producer: Producer { id: 1, epoch: 0 },
        verification: None,
    };
    for (member, expected) in [
        (identity("a", 2), ErrorCode::IllegalGeneration),
        (identity("", -1), ErrorCode::None),
    ] {
        let reply = h.run(|c, now| {
            c.commit_offsets_in_transaction(0, "g", &member, commits("t", 1), kind, now)
        });
        assert_eq!(reply, Reply::OffsetCommit(vec![expected]));
    }
    let fetch = |member, epoch| h.coordinator.check_offset_fetch("g", member, epoch);
    assert_eq!((fetch(None, -1), fetch(Some("a"), 3)), (Ok(()), Ok(())));
    assert_eq!(fetch(Some("a"), 2), Err(ErrorCode::StaleMemberEpoch));
}

#[test]
fn offsets_of_subscribed_topics_neither_expire_nor_are_deleted() {
    let mut h = Harness::new(&[("t", 1), ("u", 1)]);
    h.send(&join_request("a", &["t"])).unwrap();
    let [t, u] = ["t", "u"].map(|topic| TopicPartition::new(topic, 0));
    for topic in ["t", "u"] {
        assert_eq!(commit(&mut h, &identity("a", 2), topic, 0), ErrorCode::None);
    }
    let expired = h.coordinator.expire_offsets(i64::MAX);
    h.commit(expired);
    assert!(h.coordinator.offset("g", &u).is_none());
    let subscribed = Reply::OffsetDelete(ErrorCode::None, vec![ErrorCode::GroupSubscribedToTopic]);
    assert_eq!(
        h.run(|c, _| c.delete_offsets(0, "g", std::slice::from_ref(&t))),
        subscribed
    );
    assert_eq!(
        h.run(|c, _| c.delete_group(0, "g")),
        Reply::Delete(ErrorCode::NonEmptyGroup)
    );
    assert!(h.coordinator.offset("g", &t).is_some());
    h.send(&beat("a", -1)).unwrap();
    assert_eq!(
        h.run(|c, _| c.delete_group(0, "g")),
        Reply::Delete(ErrorCode::None)
    );
    h.fail_over();
    assert!(h.coordinator.offset("g", &t).is_none() && !h.coordinator.is_consumer_group("g"));
}

#[test]
fn retention_counts_from_when_the_group_became_empty() {
    let retention_ms = CLASSIC.offsets_retention_ms;
    let mut h = Harness::new(&[("t", 1)]);
    h.send(&join_request("a", &["t"])).unwrap();
    commit(&mut h, &identity("a", 2), "t", 0);
    let left_at = 3 * retention_ms;
    h.now.wall_ms = left_at;
    h.send(&beat("a", -1)).unwrap();
    h.fail_over();
    for (now_ms, is_kept) in [
        (left_at + retention_ms - 1, true),
        (left_at + retention_ms, false),
    ] {
        let expired = h.coordinator.expire_offsets(now_ms);
        h.commit(expired);
        assert_eq!(
            h.coordinator
                .offset("g", &TopicPartition::new("t", 0))
                .is_some(),
            is_kept
        );
    }
}
