//! Heartbeats, the assignor, and the administration of offsets.

use super::*;
use crate::share::assignor::{Assignee, assign};

fn send(
    h: &mut Harness,
    request: &ShareHeartbeatRequest,
) -> Result<ShareHeartbeatResponse, ErrorCode> {
    request.validate().map_err(|error| error.code)?;
    match h.respond(|c, now| c.share_heartbeat(0, request, now)) {
        Response::ShareHeartbeat(result) => result.map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

fn administer(
    h: &mut Harness,
    step: impl FnOnce(&mut GroupCoordinator, Now) -> Outcome,
) -> Result<Partitions, ErrorCode> {
    match h.respond(step) {
        Response::SharePartitions(result) => result.map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

/// Joins and initializes the partitions of `t`. Returns the member's epoch.
fn join(h: &mut Harness, member: &str) -> i32 {
    let response = send(h, &heartbeat(member, 0, Some(&["t"]))).unwrap();
    if let Some(initialization) = response.initialize {
        administer(h, |c, _| {
            c.share_state_initialized(0, "g", &initialization.partitions)
        })
        .unwrap();
    }
    send(h, &heartbeat(member, response.member_epoch, None))
        .unwrap()
        .member_epoch
}

#[test]
fn a_partition_is_assigned_once_it_has_state() {
    let mut h = Harness::new(&[("t", 2)]);
    let first = send(&mut h, &heartbeat("a", 0, Some(&["t"]))).unwrap();
    assert_eq!(first.assignment, Some(Partitions::new()));
    assert_eq!(first.initialize.unwrap().partitions, of_topic(1, &[0, 1]));
    administer(&mut h, |c, _| {
        c.share_state_initialized(0, "g", &of_topic(1, &[1]))
    })
    .unwrap();
    h.fail_over();
    let second = send(&mut h, &heartbeat("a", first.member_epoch, None)).unwrap();
    assert_eq!(second.assignment, Some(of_topic(1, &[1])));
    assert_eq!(second.initialize.unwrap().partitions, of_topic(1, &[0]));
}

#[test]
fn bad_heartbeats_get_the_errors_of_kafka() {
    let mut h = Harness::new(&[("t", 1)]);
    h.change(|cluster| cluster.share.max_size = 1);
    assert_eq!(
        send(&mut h, &heartbeat("a", 1, None)),
        Err(ErrorCode::GroupIdNotFound)
    );
    let epoch = join(&mut h, "a");
    for (request, error) in [
        (
            heartbeat("a", epoch + 1, None),
            ErrorCode::FencedMemberEpoch,
        ),
        (
            heartbeat("b", 0, Some(&["t"])),
            ErrorCode::GroupMaxSizeReached,
        ),
        (heartbeat("b", -1, None), ErrorCode::UnknownMemberId),
        (heartbeat("a", 0, None), ErrorCode::InvalidRequest),
        (heartbeat("a", -2, None), ErrorCode::InvalidRequest),
        (
            heartbeat(&"m".repeat(37), 0, Some(&["t"])),
            ErrorCode::InvalidRequest,
        ),
    ] {
        assert_eq!(send(&mut h, &request), Err(error), "{request:?}");
    }
    assert_eq!(
        send(&mut h, &heartbeat("a", epoch, None))
            .unwrap()
            .member_epoch,
        epoch
    );
}

#[test]
fn offsets_change_only_in_an_empty_group_that_stays_empty_meanwhile() {
    let mut h = Harness::new(&[("t", 2)]);
    join(&mut h, "a");
    let alter =
        |c: &mut GroupCoordinator, now| c.begin_share_alteration(0, "g", of_topic(1, &[0]), now);
    assert_eq!(administer(&mut h, alter), Err(ErrorCode::NonEmptyGroup));
    h.wait(SESSION_MS.into());
    let done = administer(&mut h, alter).unwrap();
    assert_eq!(
        send(&mut h, &heartbeat("a", 0, Some(&["t"]))),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );
    administer(&mut h, |c, _| c.finish_share_alteration(0, "g", &done)).unwrap();
    join(&mut h, "a");
}

#[test]
fn a_deletion_that_a_failover_interrupts_can_be_repeated() {
    let mut h = Harness::new(&[("t", 2)]);
    join(&mut h, "a");
    send(&mut h, &heartbeat("a", -1, None)).unwrap();
    let delete = |c: &mut GroupCoordinator, now| c.begin_share_deletion(0, "g", None, now);
    assert_eq!(administer(&mut h, delete), Ok(of_topic(1, &[0, 1])));
    h.fail_over();
    h.wait(0);
    assert_eq!(
        send(&mut h, &heartbeat("a", 0, Some(&["t"]))),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );
    h.wait(30_000);
    assert_eq!(administer(&mut h, delete), Ok(of_topic(1, &[0, 1])));
    h.respond(|c, _| c.delete_share_group(0, "g"));
    h.fail_over();
    assert!(h.coordinator.describe_share_group("g").is_none());
}

#[test]
fn the_assignor_covers_members_and_partitions_evenly_and_is_stable() {
    for (members, count) in
        (1..12_usize).flat_map(|members| (1..12).map(move |count| (members, count)))
    {
        let all = of_topic(1, &(0..count).collect::<Vec<_>>());
        let next = |current: &[Partitions]| {
            let each = current.iter().map(|current| Assignee {
                topics: [topic(1)].into(),
                current: current.clone(),
            });
            assign(&each.collect::<Vec<_>>(), &all)
        };
        let mut before = next(&vec![Partitions::new(); members - 1]);
        before.push(Partitions::new());
        let targets = next(&before);
        let loads: BTreeSet<_> = targets.iter().map(Partitions::len).collect();
        let (least, most) = (loads.first().unwrap(), loads.last().unwrap());
        assert!(*least > 0 && most - least <= 1, "{targets:?}");
        assert_eq!(
            targets.iter().flatten().copied().collect::<Partitions>(),
            all
        );
        assert_eq!(next(&targets), targets);
    }
}

#[test]
fn only_partitions_that_are_newer_than_the_subscription_start_at_offset_zero() {
    let mut h = Harness::new(&[("t", 2)]);
    let first_only = administer(&mut h, |c, now| {
        c.begin_share_alteration(0, "g", of_topic(1, &[0]), now)
    })
    .unwrap();
    administer(&mut h, |c, _| {
        c.finish_share_alteration(0, "g", &first_only)
    })
    .unwrap();
    let next = |h: &mut Harness| {
        let response = send(h, &heartbeat("a", 0, Some(&["t", "u"]))).unwrap();
        (
            response.initialize.unwrap().partitions,
            response.new_partitions,
        )
    };
    assert_eq!(next(&mut h), (of_topic(1, &[1]), Partitions::new()));

    h.change(|cluster| cluster.topics.get_mut("t").unwrap().1 = 3);
    for _ in 0..2 {
        h.fail_over();
        assert_eq!(next(&mut h), (of_topic(1, &[1, 2]), of_topic(1, &[2])));
    }
    administer(&mut h, |c, _| {
        c.share_state_initialized(0, "g", &of_topic(1, &[1, 2]))
    })
    .unwrap();

    // A missing topic is created, and then both are created again while the group is empty.
    for topics in [&[("u", 7)][..], &[("t", 8), ("u", 9)]] {
        send(&mut h, &heartbeat("a", -1, None)).unwrap();
        let all = topics
            .iter()
            .map(|(name, id)| ((*name).to_owned(), (topic(*id), 1)));
        h.change(|cluster| cluster.topics.extend(all));
        for (name, id) in topics {
            h.fail_over();
            let response = send(&mut h, &heartbeat("a", 0, Some(&[name]))).unwrap();
            let created = of_topic(*id, &[0]);
            assert_eq!(response.new_partitions, created);
            administer(&mut h, |c, _| c.share_state_initialized(0, "g", &created)).unwrap();
        }
    }
    assert!(
        h.coordinator.modern.share["g"]
            .state_sets()
            .awaited
            .is_empty()
    );
}
