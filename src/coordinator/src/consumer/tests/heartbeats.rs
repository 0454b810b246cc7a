//! Epochs, reconciliation, static members, patterns, deadlines and limits.

use super::*;

/// `a` has partitions 0 to 3 in epoch 2.
fn one_member() -> Harness {
    let mut h = Harness::new(&[("t", 4), ("u", 1)]);
    assert_eq!(
        h.told(&join_request("a", &["t"])),
        (2, Some(of_topic(1, &[0, 1, 2, 3])))
    );
    h
}

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let mut h = one_member();
    assert_eq!(
        h.told(&join_request("b", &["t"])),
        (3, Some(Partitions::new()))
    );
    assert_eq!(h.told(&beat("a", 2)), (2, Some(of_topic(1, &[0, 1]))));
    assert_eq!(h.owns("a", 2, of_topic(1, &[0, 1, 2])), (2, None));
    h.fail_over();
    assert_eq!(h.told(&beat("b", 3)), (3, None));
    assert_eq!(h.owns("a", 2, of_topic(1, &[0, 1])), (3, None));
    assert_eq!(h.told(&beat("b", 3)), (3, Some(of_topic(1, &[2, 3]))));
    let written = h.log.len();
    assert_eq!(
        (h.told(&beat("a", 3)), h.told(&beat("b", 3))),
        ((3, None), (3, None))
    );
    assert_eq!(h.log.len(), written, "a stable group writes nothing");
}

#[test]
fn a_member_that_joins_a_hundred_others_pauses_only_the_partitions_that_it_gets() {
    fn round(h: &mut Harness, members: &mut [(i32, Partitions)]) {
        for (number, (epoch, owned)) in members.iter_mut().enumerate() {
            let id = format!("m{number}");
            let told = if *epoch == 0 {
                h.told(&join_request(&id, &["t"]))
            } else {
                h.owns(&id, *epoch, owned.clone())
            };
            *epoch = told.0;
            *owned = told.1.unwrap_or(owned.clone());
        }
    }
    let (mut h, mut members) = (Harness::new(&[("t", 1000)]), vec![Default::default(); 100]);
    (0..4).for_each(|_| round(&mut h, &mut members));
    let before = members.clone();
    members.push(Default::default());
    let mut paused = Partitions::new();
    for _ in 0..4 {
        round(&mut h, &mut members);
        paused.extend(
            before
                .iter()
                .zip(&members)
                .flat_map(|((_, before), (_, now))| before - now),
        );
    }
    assert_eq!((paused.len(), &paused), (9, &members[100].1));
}

#[test]
fn a_wrong_epoch_is_fenced_unless_a_response_was_lost() {
    let mut h = one_member();
    h.change(|cluster| cluster.topics.get_mut("t").unwrap().1 = 5);
    assert_eq!(
        h.told(&beat("a", 2)),
        (3, Some(of_topic(1, &[0, 1, 2, 3, 4])))
    );
    for epoch in [1, 2, 4] {
        assert_eq!(h.send(&beat("a", epoch)), Err(ErrorCode::FencedMemberEpoch));
    }
    assert_eq!(h.owns("a", 2, of_topic(1, &[0])).0, 3);
    assert_eq!(h.told(&join_request("a", &["t"])).0, 3);
    assert_eq!(h.send(&beat("b", 3)), Err(ErrorCode::UnknownMemberId));
    let elsewhere = HeartbeatRequest {
        group: "h".into(),
        ..beat("a", 3)
    };
    assert_eq!(h.send(&elsewhere), Err(ErrorCode::GroupIdNotFound));
}

#[test]
fn a_rejected_join_creates_no_group() {
    let mut h = Harness::new(&[("t", 4)]);
    let join = || join_request("a", &["t"]);
    for request in [
        HeartbeatRequest {
            member_id: " ".into(),
            ..join()
        },
        HeartbeatRequest {
            member_id: "m".repeat(40_000),
            ..join()
        },
        HeartbeatRequest {
            rebalance_timeout_ms: None,
            ..join()
        },
        HeartbeatRequest {
            topics: None,
            ..join()
        },
        HeartbeatRequest {
            owned: Some(of_topic(1, &[0])),
            ..join()
        },
        beat("a", -2),
        beat("a", -3),
    ] {
        assert_eq!(h.send(&request), Err(ErrorCode::InvalidRequest));
    }
    for mut request in [join(), beat("a", 1), beat("a", -1)] {
        request.assignor = Some("sticky".into());
        assert_eq!(h.send(&request), Err(ErrorCode::UnsupportedAssignor));
    }
    assert!(h.log.is_empty() && !h.coordinator.is_consumer_group("g"));
}

#[test]
fn a_static_member_hands_its_partitions_to_its_successor_without_a_rebalance() {
    let mut h = Harness::new(&[("t", 2)]);
    let of = |request| HeartbeatRequest {
        instance_id: Some("i".into()),
        ..request
    };
    let all = (2, Some(of_topic(1, &[0, 1])));
    assert_eq!(h.told(&of(join_request("a", &["t"]))), all);
    assert_eq!(h.told(&of(join_request("a", &["t"]))), all);
    assert_eq!(
        h.send(&of(join_request("b", &["t"]))),
        Err(ErrorCode::UnreleasedInstanceId)
    );
    assert_eq!(h.told(&of(beat("a", -2))), (-2, None));
    assert_eq!(h.told(&of(join_request("b", &["t"]))), all);
    assert_eq!(h.send(&of(beat("a", 2))), Err(ErrorCode::FencedInstanceId));
    assert_eq!(h.members(), ["b"]);
}

#[test]
fn a_member_is_fenced_when_it_is_silent_or_does_not_revoke() {
    let mut h = one_member();
    h.send(&join_request("b", &["t"])).unwrap();
    h.send(&join_request("silent", &["u"])).unwrap();
    h.told(&beat("a", 2));
    h.wait(i64::from(SESSION_MS) - 1);
    h.told(&beat("a", 2));
    h.told(&beat("b", 3));
    assert_eq!(h.members().len(), 3);
    h.wait(1);
    assert_eq!(h.members(), ["b"]);
    assert_eq!(h.told(&beat("b", 4)), (5, Some(of_topic(1, &[0, 1, 2, 3]))));
}

#[test]
fn members_that_join_within_the_interval_share_one_target() {
    let mut h = Harness::new(&[("t", 3)]);
    h.change(|cluster| cluster.config.assignment_interval_ms = 1000);
    for member in ["a", "b", "c"] {
        assert_eq!(h.told(&join_request(member, &["t"])).0, 2);
    }
    h.wait(1000);
    assert_eq!(h.told(&beat("c", 2)).0, 4);
}

#[test]
fn a_pattern_is_resolved_at_once_and_again_when_the_topics_may_have_changed() {
    let mut h = Harness::new(&[("t", 1), ("u", 1)]);
    let resolve = |h: &mut Harness, topics: &[&str]| {
        let topics = topics.iter().map(|&topic| topic.to_owned()).collect();
        let resolved = ResolvedPattern {
            topics,
            version: h.cluster.version,
            timestamp_ms: 0,
        };
        let outcome = h.coordinator.pattern_resolved("g", ".".into(), resolved);
        h.commit(outcome);
    };
    let join = HeartbeatRequest {
        pattern: Some(".".into()),
        ..join_request("a", &[])
    };
    assert_eq!(h.send(&join).unwrap().resolve.as_deref(), Some("."));
    resolve(&mut h, &["t"]);
    assert_eq!(h.told(&beat("a", 1)), (2, Some(of_topic(1, &[0]))));
    h.wait(10_000);
    assert_eq!(h.send(&beat("a", 2)).unwrap().resolve, None);
    h.change(|_| ());
    assert!(h.send(&beat("a", 2)).unwrap().resolve.is_some());
    assert_eq!(h.send(&beat("a", 2)).unwrap().resolve, None);
    // The member may no longer describe `t`.
    resolve(&mut h, &["u"]);
    assert_eq!(h.told(&beat("a", 2)), (2, Some(Partitions::new())));
    assert_eq!(
        h.owns("a", 2, Partitions::new()),
        (3, Some(of_topic(2, &[0])))
    );
    h.send(&beat("a", -1)).unwrap();
    resolve(&mut h, &["u"]);
    assert!(!h.coordinator.modern.consumer["g"].subscribes_to("u"));
}

#[test]
fn a_response_waits_for_its_records_and_a_failed_append_is_retried() {
    let mut h = one_member();
    let mut first = h
        .coordinator
        .consumer_heartbeat(1, &join_request("b", &["u"]), h.now);
    let second = h
        .coordinator
        .consumer_heartbeat(2, &join_request("c", &["u"]), h.now);
    assert!(h.coordinator.take_responses().is_empty() && second.appends.is_empty());
    let error = ErrorCode::CoordinatorNotAvailable;
    let failed = h.coordinator.failed(first.appends.remove(0), error, h.now);
    let reply = Response::ConsumerHeartbeat(Err(error.into()));
    assert_eq!(h.commit(failed), [(1, reply.clone()), (2, reply)]);
    assert_eq!(h.send(&join_request("d", &["u"])), Err(error));
    h.wait(1000);
    h.fail_over();
    assert_eq!(h.members(), ["a", "b", "c"]);
}

#[test]
fn a_flood_of_members_or_partitions_ends_at_the_limits_and_frees_its_memory() {
    let mut h = Harness::new(&[("t", 1), ("huge", 1_000_000)]);
    let memory = Arc::new(GroupMemory::new(100_000));
    h.coordinator = GroupCoordinator::new(CLASSIC, memory.clone());
    h.change(|cluster| cluster.config.max_size = 1);
    let full = Err(ErrorCode::GroupMaxSizeReached);
    assert_eq!(h.send(&join_request("a", &["huge"])), full);
    h.send(&join_request("a", &["t"])).unwrap();
    assert_eq!(h.send(&join_request("b", &["t"])), full);
    h.change(|cluster| cluster.config.max_size = usize::MAX);
    let results: Vec<_> = (0..1000)
        .map(|n| h.send(&join_request(&n.to_string(), &["t"])))
        .collect();
    assert!(results[50].is_ok() && results[999] == full && memory.usage().0 <= 100_000);
    assert!(h.send(&beat("a", 2)).is_ok());
    h.wait(SESSION_MS.into());
    let expired = h.coordinator.expire_offsets(h.now.wall_ms);
    h.commit(expired);
    assert_eq!(memory.usage().0, 0);
}
