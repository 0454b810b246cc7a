//! One group of each type on the topic `t`, each named after its type and with one member.

use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use strandline_client::{ClientOptions, Cluster, ShareConsumer, commit_offsets, committed};
use strandline_wire::share::AcknowledgeType::{Accept, Reject, Release};
use strandline_wire::streams::StreamsGroupDescribeRequest;
use strandline_wire::text;

use super::SIZE;
use crate::cluster::three_brokers::set_configs;
use crate::coordinators::share_groups::{EARLIEST_FIRST, GROUP_RESOURCE, poll};
use crate::coordinators::{beside_kafka_groups, consumer_groups, streams_groups};
use crate::*;

const OFFSETS: [(&str, i64); 3] = [("classic", 11), ("consumer", 22), ("streams", 33)];
const ASSIGNMENT: &[u8] = b"the classic assignment";

fn id(group: &str) -> m::GroupId {
    m::GroupId(text(group))
}

pub async fn write(address: &str) {
    let cluster = Cluster::new(address, ClientOptions::default());
    for (group, offset) in OFFSETS {
        let offsets = [(("t".into(), 0), offset)].into();
        commit_offsets(&cluster, group, ("", -1), &offsets)
            .await
            .unwrap();
    }

    let mut connection = Connection::open(address).await.unwrap();
    let join = beside_kafka_groups::join("")
        .with_group_id(id("classic"))
        .with_session_timeout_ms(1_800_000);
    let member: m::JoinGroupResponse = connection.call(ApiKey::JoinGroup, 3, &join).await.unwrap();
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(member.member_id.clone())
        .with_assignment(ASSIGNMENT.into());
    let sync = m::SyncGroupRequest::default()
        .with_group_id(id("classic"))
        .with_generation_id(member.generation_id)
        .with_member_id(member.member_id)
        .with_assignments(vec![assignment]);
    let _: m::SyncGroupResponse = connection.call(ApiKey::SyncGroup, 3, &sync).await.unwrap();

    let join = consumer_groups::join().with_group_id(id("consumer"));
    cluster
        .call_coordinator("consumer", &join, |r| r.error_code)
        .await
        .unwrap();

    let mut join = streams_groups::join(streams_groups::changelog("streams-changelog", "compact"));
    join.group_id = "streams".into();
    eventually("the member has a task", || async {
        let response = cluster
            .call_coordinator("streams", &join, |r| r.error_code)
            .await;
        response.unwrap().active_tasks?.pop()
    })
    .await;

    set_configs(&mut connection, GROUP_RESOURCE, "share", &[EARLIEST_FIRST]).await;
    let mut member = ShareConsumer::new(cluster, "share", "a".into(), &["t".into()]);
    let records = poll(&mut member, 10).await;
    for (record, kind) in records.iter().zip([Accept, Release, Reject, Accept]) {
        member.acknowledge(record, kind);
    }
    member.commit().await.unwrap();
    check_members(address).await;
}

/// Members outlive a crash. A restore ends their sessions.
pub async fn check_members(address: &str) {
    let cluster = Cluster::new(address, ClientOptions::default());

    let request = m::DescribeGroupsRequest::default().with_groups(vec![id("classic")]);
    let response = cluster.call_coordinator("classic", &request, |r| r.groups[0].error_code);
    let group = response.await.unwrap().groups.remove(0);
    assert_eq!(group.members[0].member_assignment, ASSIGNMENT);

    let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![id("consumer")]);
    let response = cluster.call_coordinator("consumer", &request, |r| r.groups[0].error_code);
    let group = response.await.unwrap().groups.remove(0);
    let assigned = &group.members[0].assignment.topic_partitions[0];
    assert_eq!(
        (assigned.topic_name.as_str(), &assigned.partitions),
        ("t", &vec![0])
    );

    let request = m::ShareGroupDescribeRequest::default().with_group_ids(vec![id("share")]);
    let response = cluster.call_coordinator("share", &request, |r| r.groups[0].error_code);
    let group = response.await.unwrap().groups.remove(0);
    let assigned = &group.members[0].assignment.topic_partitions[0];
    assert_eq!(
        (assigned.topic_name.as_str(), &assigned.partitions),
        ("t", &vec![0])
    );

    let request = StreamsGroupDescribeRequest {
        group_ids: vec!["streams".into()],
        include_authorized_operations: false,
    };
    let response = cluster.call_coordinator("streams", &request, |r| r.groups[0].error_code);
    let group = response.await.unwrap().groups.remove(0);
    assert_eq!(group.members[0].assignment.active_tasks[0].partitions, [0]);
}

/// Checks the committed offsets, and the next deliveries of the share group.
pub async fn check_progress(address: &str) {
    let cluster = Cluster::new(address, ClientOptions::default());
    for (group, offset) in OFFSETS {
        let offsets = committed(&cluster, group, None).await.unwrap();
        assert_eq!(offsets[&("t".into(), 0)].offset, offset, "{group}");
    }
    let mut member = ShareConsumer::new(cluster, "share", "b".into(), &["t".into()]);
    let records = poll(&mut member, 10).await.into_iter().take(3);
    let found: Vec<_> = records
        .map(|each| (each.consumed.record.value.unwrap(), each.delivery_count))
        .collect();
    // The first member released offset 1, and its disconnect released the offsets from 4 on.
    let expected = [1, 4, 5].map(|offset| (value_of(offset, SIZE), 2));
    assert_eq!(found, expected);
}
