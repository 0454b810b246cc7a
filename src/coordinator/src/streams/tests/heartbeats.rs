//! Topologies, statuses, fencing and offset commits.

use super::*;

fn send(h: &mut Harness, request: &StreamsHeartbeatRequest) -> Result<StreamsHeartbeat, ErrorCode> {
    request.validate().map_err(|error| error.code)?;
    match h.respond(|c, now| c.streams_heartbeat(0, request, now)) {
        Response::StreamsHeartbeat(result) => result.map(|done| *done).map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

fn told(h: &mut Harness, request: &StreamsHeartbeatRequest) -> (i32, Tasks) {
    let response = send(h, request).unwrap().response;
    (response.member_epoch, assigned(&response).unwrap())
}

fn statuses(done: &StreamsHeartbeat) -> Vec<i8> {
    done.response
        .status
        .iter()
        .flatten()
        .map(|status| status.code)
        .collect()
}

fn ready() -> Harness {
    Harness::new(&[("t", 2), ("r", 2), ("c", 2)])
}

fn join_with(change: impl FnOnce(&mut Topology)) -> StreamsHeartbeatRequest {
    let mut request = join_request("b", "q");
    change(request.message.topology.as_mut().unwrap());
    request
}

#[test]
fn tasks_are_assigned_once_all_topics_exist_with_fitting_counts() {
    let mut h = Harness::new(&[]);
    let next = |h: &mut Harness| send(h, &join_request("a", "p")).unwrap();
    assert_eq!(
        statuses(&next(&mut h)),
        [StatusCode::MissingSourceTopics as i8]
    );
    create_topics(
        &mut h,
        &[TopicInfo {
            partitions: 3,
            ..internal("t")
        }],
    );
    let done = next(&mut h);
    assert_eq!(statuses(&done), [StatusCode::MissingInternalTopics as i8]);
    assert_eq!(
        done.missing_topics,
        ["c", "r"].map(|name| TopicInfo {
            partitions: 3,
            ..internal(name)
        })
    );
    create_topics(&mut h, &done.missing_topics);
    let done = next(&mut h);
    assert_eq!(
        (statuses(&done), assigned(&done.response).unwrap().len()),
        (vec![], 6)
    );
    h.change(|cluster| cluster.topics.get_mut("t").unwrap().1 = 4);
    assert_eq!(
        statuses(&next(&mut h)),
        [StatusCode::IncorrectlyPartitionedTopics as i8]
    );
}

#[test]
fn a_changed_or_invalid_topology_is_rejected_and_changes_nothing() {
    let mut h = ready();
    let looped = join_with(|topology| {
        topology.subtopologies.remove(0);
        topology.subtopologies[0].repartition_sink_topics = vec!["r".into()];
    });
    assert_eq!(
        send(&mut h, &looped).unwrap_err(),
        ErrorCode::StreamsInvalidTopology
    );
    assert_eq!(h.log, []);
    let (epoch, _) = told(&mut h, &join_request("a", "p"));
    let records = h.log.len();
    let unknown_task = [(
        Role::Active,
        Task {
            subtopology: "0".into(),
            partition: 2,
        },
    )]
    .into();
    let copartition = CopartitionGroup {
        source_topics: vec![1],
        ..CopartitionGroup::default()
    };
    for (request, error) in [
        (
            join_with(|topology| topology.epoch = 1),
            ErrorCode::InvalidRequest,
        ),
        (
            join_with(|topology| topology.subtopologies[1].state_changelog_topics.clear()),
            ErrorCode::InvalidRequest,
        ),
        (
            join_with(|topology| topology.subtopologies[1].id = "0".into()),
            ErrorCode::StreamsInvalidTopology,
        ),
        (
            join_with(|topology| {
                topology.subtopologies[1].state_changelog_topics[0].partitions = 2;
            }),
            ErrorCode::StreamsInvalidTopology,
        ),
        (
            join_with(|topology| {
                topology.subtopologies[0]
                    .copartition_groups
                    .push(copartition);
            }),
            ErrorCode::StreamsInvalidTopology,
        ),
        (
            beat("a", epoch, Some(&unknown_task)),
            ErrorCode::InvalidRequest,
        ),
        (beat("a", epoch + 1, None), ErrorCode::FencedMemberEpoch),
        (beat("b", epoch, None), ErrorCode::UnknownMemberId),
    ] {
        assert_eq!(send(&mut h, &request).unwrap_err(), error, "{request:?}");
    }
    assert_eq!(h.log.len(), records);
}

#[test]
fn a_topology_with_more_tasks_than_fit_in_memory_is_rejected() {
    let mut h = Harness::new(&[("t", 1_000_000), ("r", 1_000_000), ("c", 1_000_000)]);
    assert_eq!(
        send(&mut h, &join_request("a", "p")).unwrap_err(),
        ErrorCode::GroupMaxSizeReached
    );
}

#[test]
fn a_task_moves_after_its_revocation_and_its_old_owner_cannot_commit() {
    let mut h = ready();
    let (first, all) = told(&mut h, &join_request("a", "p"));
    let (epoch, none) = told(&mut h, &join_request("b", "q"));
    assert_eq!((all.len(), none.len()), (4, 0));
    let (_, kept) = told(&mut h, &beat("a", first, Some(&all)));
    assert_eq!(
        assigned(
            &send(&mut h, &beat("b", epoch, Some(&none)))
                .unwrap()
                .response
        ),
        None
    );
    h.fail_over();
    assert_eq!(
        send(&mut h, &beat("a", first, Some(&kept)))
            .unwrap()
            .response
            .member_epoch,
        epoch
    );
    let (_, moved) = told(&mut h, &beat("b", epoch, Some(&none)));
    assert_eq!(moved, &all - &kept);
    let sender = MemberIdentity {
        member_id: "a".into(),
        instance_id: None,
        generation: first,
    };
    for (tasks, result) in [(&kept, Ok(())), (&moved, Err(ErrorCode::IllegalGeneration))] {
        let (_, task) = tasks.first().unwrap();
        let commit = CommitPartition {
            topic: "t".into(),
            partition: task.partition,
            offset: OffsetAndMetadata {
                offset: 1,
                leader_epoch: -1,
                metadata: String::new(),
                commit_timestamp_ms: 0,
                expire_timestamp_ms: None,
            },
        };
        let group = h.coordinator.modern.get("g").unwrap();
        assert_eq!(
            group.check_commit(&sender, &[commit], crate::modern::CommitKind::Transactional),
            result
        );
    }
}

#[test]
fn the_first_assignment_waits_and_a_shutdown_reaches_every_member() {
    let mut h = ready();
    h.change(|cluster| cluster.streams.initial_rebalance_delay_ms = 3000);
    let first = send(&mut h, &join_request("a", "p")).unwrap();
    assert_eq!(statuses(&first), [StatusCode::AssignmentDelayed as i8]);
    send(&mut h, &join_request("b", "q")).unwrap();
    h.wait(3000);
    let (epoch, tasks) = told(
        &mut h,
        &beat("a", first.response.member_epoch, Some(&Tasks::new())),
    );
    assert_eq!(tasks.len(), 2);
    let mut leave = beat("b", -1, None);
    leave.message.shutdown_application = true;
    send(&mut h, &leave).unwrap();
    assert_eq!(
        statuses(&send(&mut h, &beat("a", epoch, None)).unwrap()),
        [StatusCode::ShutdownApplication as i8]
    );
}

#[test]
fn the_threads_of_an_instance_share_one_endpoint_entry() {
    let mut h = ready();
    let join = |member| {
        let mut request = join_request(member, "p");
        request.message.endpoint_information_epoch = -1;
        request.message.user_endpoint = Some(Endpoint {
            host: "h".into(),
            port: 1,
        });
        request
    };
    let responses =
        ["a", "b", "a", "b"].map(|member| send(&mut h, &join(member)).unwrap().response);
    assert_eq!(assigned(&responses[3]).unwrap().len(), 2);
    let entries = responses[3].partitions_by_user_endpoint.as_ref().unwrap();
    let all = ["r", "t"].map(|topic| TopicPartitions {
        topic: topic.into(),
        partitions: vec![0, 1],
    });
    assert_eq!(
        (entries.len(), &entries[0].active_partitions[..]),
        (1, &all[..])
    );
}

#[test]
fn the_time_of_the_last_departure_outlives_a_failover() {
    let mut h = ready();
    send(&mut h, &join_request("a", "p")).unwrap();
    assert_eq!(h.coordinator.modern.get("g").unwrap().emptied_at(), None);
    h.wait(SESSION_MS.into());
    let left_at = h.now.wall_ms;
    h.fail_over();
    assert_eq!(
        h.coordinator.modern.get("g").unwrap().emptied_at(),
        Some(left_at)
    );
}

#[test]
fn an_assignment_waits_for_the_other_threads_of_an_instance_that_leaves() {
    let mut h = ready();
    h.change(|cluster| cluster.streams.assignment_interval_ms = 1000);
    for (member, process) in [("a", "p"), ("b", "p"), ("c", "q")] {
        send(&mut h, &join_request(member, process)).unwrap();
    }
    h.wait(1000);
    for (leaving, expected) in [
        ("a", &[StatusCode::AssignmentDelayed as i8][..]),
        ("b", &[]),
    ] {
        send(&mut h, &beat(leaving, -1, None)).unwrap();
        assert_eq!(
            statuses(&send(&mut h, &join_request("c", "q")).unwrap()),
            expected
        );
        h.wait(1000);
    }
}
