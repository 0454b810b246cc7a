//! Online upgrade and downgrade.

use super::*;

const CLASSIC_ID: &str = "c-new";

fn join(h: &mut Harness, member: &str, owned: &[i32]) -> (ErrorCode, i32) {
    let request = classic_join(member, &["t"], &of_topic(1, owned), &h.cluster);
    match h.run(|c, now| c.join(0, request, now)) {
        Reply::Join {
            error, generation, ..
        } => (error, generation),
        other => panic!("{other:?}"),
    }
}

fn sync(h: &mut Harness, generation: i32, assignment: Bytes) -> Partitions {
    let request = SyncRequest {
        group: "g".into(),
        member: identity(CLASSIC_ID, generation),
        protocol_type: None,
        protocol: None,
        assignments: vec![(CLASSIC_ID.into(), assignment)],
    };
    match h.run(|c, now| c.sync(0, request, now)) {
        Reply::Sync {
            error: ErrorCode::None,
            assignment,
            ..
        } => {
            embedded::decode_assignment(&assignment, &h.cluster)
                .unwrap()
                .partitions
        }
        other => panic!("{other:?}"),
    }
}

fn heartbeat(h: &mut Harness, generation: i32) -> ErrorCode {
    h.coordinator
        .heartbeat("g", &identity(CLASSIC_ID, generation), h.now)
}

/// One classic member has both partitions in generation 1.
fn classic_group(user_data: &[u8]) -> Harness {
    let mut h = Harness::new(&[("t", 2)]);
    assert_eq!(join(&mut h, "", &[]), (ErrorCode::None, 1));
    let all = embedded::encode_assignment(&of_topic(1, &[0, 1]), &Bytes::new(), &h.cluster);
    let length = (user_data.len() as i32).to_be_bytes();
    sync(
        &mut h,
        1,
        [&all[..all.len() - 4], &length, user_data].concat().into(),
    );
    h
}

#[test]
fn a_group_is_upgraded_and_downgraded_while_its_classic_member_keeps_a_partition() {
    let mut h = classic_group(&[]);
    assert_eq!(
        h.told(&join_request("z", &["t"])),
        (2, Some(Partitions::new()))
    );
    assert_eq!((h.coordinator.list().count(), h.members().len()), (0, 2));
    h.fail_over();
    assert_eq!(heartbeat(&mut h, 1), ErrorCode::RebalanceInProgress);
    assert_eq!(join(&mut h, CLASSIC_ID, &[0, 1]), (ErrorCode::None, 1));
    assert_eq!(sync(&mut h, 1, Bytes::new()), of_topic(1, &[0]));
    assert_eq!(h.told(&beat("z", 2)), (2, None));
    assert_eq!(join(&mut h, CLASSIC_ID, &[0]), (ErrorCode::None, 2));
    assert_eq!(sync(&mut h, 2, Bytes::new()), of_topic(1, &[0]));
    assert_eq!(h.told(&beat("z", 2)), (2, Some(of_topic(1, &[1]))));
    assert_eq!(heartbeat(&mut h, 2), ErrorCode::None);

    h.send(&beat("z", -1)).unwrap();
    assert!(!h.coordinator.is_consumer_group("g"));
    assert_eq!(heartbeat(&mut h, 2), ErrorCode::RebalanceInProgress);
    // The partition of the member that left needs an owner after a failover as well.
    h.fail_over();
    assert_eq!(heartbeat(&mut h, 2), ErrorCode::RebalanceInProgress);
    assert_eq!(join(&mut h, CLASSIC_ID, &[0]), (ErrorCode::None, 3));
}

#[test]
fn a_rejected_upgrade_leaves_the_classic_group_as_it_was() {
    let (mut disabled, mut full) = (classic_group(&[]), classic_group(&[]));
    disabled.change(|cluster| cluster.config.migration.upgrades = false);
    full.change(|cluster| cluster.config.max_size = 1);
    for (mut h, error) in [
        (disabled, ErrorCode::GroupIdNotFound),
        (classic_group(b"custom"), ErrorCode::GroupIdNotFound),
        (full, ErrorCode::GroupMaxSizeReached),
    ] {
        assert_eq!(h.send(&join_request("z", &["t"])), Err(error));
        assert_eq!((heartbeat(&mut h, 1), h.log.len()), (ErrorCode::None, 1));
    }
}

#[test]
fn an_empty_group_changes_its_type_under_any_policy() {
    let mut h = Harness::new(&[("t", 2)]);
    h.change(|cluster| {
        cluster.config.migration = MigrationPolicy {
            upgrades: false,
            downgrades: false,
        }
    });
    h.send(&join_request("z", &["t"])).unwrap();
    assert_eq!(
        join(&mut h, "", &[]).0,
        ErrorCode::InconsistentGroupProtocol
    );
    h.send(&beat("z", -1)).unwrap();
    assert_eq!(join(&mut h, "", &[]), (ErrorCode::None, 1));
    h.wait(SESSION_MS.into());
    assert_eq!(h.told(&join_request("z", &["t"])).0, 2);
}
