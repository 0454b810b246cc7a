//! The values are those that Kafka 4.3.1's generated classes write for the same fields.

use super::*;
use crate::modern::{Record, TargetEpoch};
use crate::streams::record::{Current, GroupEpoch, Member, STABLE};

#[test]
fn records_have_the_bytes_of_kafka() {
    let (m, pairs) = (
        || "m".to_owned(),
        || {
            vec![KeyValue {
                key: "k".into(),
                value: "v".into(),
            }]
        },
    );
    let epoch = GroupEpoch {
        epoch: 2,
        metadata_hash: 7,
        validated_topology_epoch: 0,
        assignment_configs: Some(pairs()),
    };
    let member = Member {
        client_id: "c".into(),
        client_host: "/h".into(),
        rebalance_timeout_ms: 9,
        topology_epoch: 0,
        process_id: "p".into(),
        user_endpoint: Some(Endpoint {
            host: "h".into(),
            port: 80,
        }),
        client_tags: pairs(),
        ..Member::default()
    };
    let task = |id: &str, partition| Task {
        subtopology: id.into(),
        partition,
    };
    let tasks: Tasks = [(Role::Active, task("0", 3)), (Role::Standby, task("1", 4))].into();
    let current = Current::new(
        (1, 2),
        STABLE,
        &tasks.iter().map(|task| (task.clone(), 2)).collect(),
        &BTreeMap::new(),
    );
    for (record, key, value) in [
        (
            Record::Epoch(Some(epoch)),
            "0011000167",
            "000000000002000000000000000702000400000000010602026b027600",
        ),
        (
            Record::Member(m(), Some(member)),
            "001300016700016d",
            "000000000263032f680000000900000000027001026800500002026b02760000",
        ),
        (
            Record::TargetEpoch(Some(TargetEpoch {
                epoch: 2,
                timestamp_ms: 5,
            })),
            "0014000167",
            "0000000000020100080000000000000005",
        ),
        (
            Record::Target(m(), Some(assignment_of(&tasks))),
            "001500016700016d",
            "00000202300200000003000202310200000004000100",
        ),
        (
            Record::Current(m(), Some(current)),
            "001600016700016d",
            "0000000000020000000101020230020000000301000502000000020202310200000004000101010100",
        ),
        (
            Record::Extra(Some(topology())),
            "0017000167",
            "0000000000000302300202740101020272010100023101010202630000000000000100010202720000000000000100010000",
        ),
    ] {
        assert_bytes(
            &LogRecord::Streams {
                group: "g".into(),
                record,
            },
            key,
            value,
        );
    }
}
