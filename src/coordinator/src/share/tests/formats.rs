//! The values are those that Kafka 4.3.1's generated classes write for the same fields.

use super::*;
use crate::modern::{Record, TargetEpoch};
use crate::share::record::{
    Current, GroupEpoch, Member, NamedPartitions, NamedTopic, StatePartitions, Target, topics_of,
};
use crate::share::state::{ShareUpdate, StateRecord};

#[test]
fn group_records_have_the_bytes_of_kafka() {
    let (m, topics) = (|| "m".to_owned(), || topics_of(&of_topic(1, &[0, 3])));
    let member = Member {
        rack_id: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: vec!["t".into()],
    };
    let topic_id = topic(1).0;
    let state = StatePartitions {
        awaited: Vec::new(),
        initializing: Vec::new(),
        initialized: vec![NamedPartitions {
            topic_id,
            name: "t".into(),
            partitions: vec![0, 3],
        }],
        deleting: vec![NamedTopic {
            topic_id,
            name: "u".into(),
        }],
    };
    for (record, key, value) in [
        (
            Record::Epoch(Some(GroupEpoch {
                epoch: 2,
                metadata_hash: 7,
            })),
            "000b000167",
            "000000000002000000000000000700",
        ),
        (
            Record::Member(m(), Some(member)),
            "000a00016700016d",
            "0000000263032f6802027400",
        ),
        (
            Record::TargetEpoch(Some(TargetEpoch {
                epoch: 2,
                timestamp_ms: 5,
            })),
            "000c000167",
            "0000000000020100080000000000000005",
        ),
        (
            Record::Target(m(), Some(Target { topics: topics() })),
            "000d00016700016d",
            "000002000000000000000000000000000000010300000000000000030000",
        ),
        (
            Record::Current(
                m(),
                Some(Current {
                    epoch: 2,
                    previous_epoch: 1,
                    state: 0,
                    topics: topics(),
                }),
            ),
            "000e00016700016d",
            "000000000002000000010002000000000000000000000000000000010300000000000000030000",
        ),
        (
            Record::Extra(Some(state)),
            "000f000167",
            "0000010200000000000000000000000000000001027403000000000000000300020000000000000000000000000000000102750000",
        ),
    ] {
        assert_bytes(
            &LogRecord::Share {
                group: "g".into(),
                record,
            },
            key,
            value,
        );
    }
}

#[test]
fn a_snapshot_has_the_bytes_of_kafka() {
    let snapshot = ShareSnapshot {
        snapshot_epoch: 1,
        state_epoch: 2,
        leader_epoch: 3,
        start_offset: 4,
        create_timestamp_ms: 5,
        write_timestamp_ms: 6,
        batches: vec![state_batch(7..9, 2, 1)],
        delivery_complete_count: 2,
    };
    let (own_key, value) = key().encode(&StateRecord::Snapshot(Some(snapshot.clone())));
    assert_eq!(
        hex(&own_key),
        "00000001670000000000000000000000000000000100000000"
    );
    assert_eq!(
        hex(value.as_ref().unwrap()),
        "000000000001000000020000000300000000000000040000000000000005000000000000000602000000000000000700000000000000080200010001000400000002"
    );
    assert_eq!(
        ShareKey::decode(&own_key, value.as_ref()),
        Ok((key(), StateRecord::Snapshot(Some(snapshot))))
    );
}

#[test]
fn an_update_has_its_position_in_its_key() {
    let update = ShareUpdate {
        start_offset: 4,
        batches: vec![state_batch(7..9, 3, 5)],
    };
    let record = StateRecord::Update(2, Some(update));
    let (own_key, value) = key().encode(&record);
    assert_eq!(
        hex(&own_key),
        "271000016700000000000000000000000000000001000000000002"
    );
    assert_eq!(
        hex(value.as_ref().unwrap()),
        "0000000000000000000402000000000000000700000000000000080300050000"
    );
    assert_eq!(
        ShareKey::decode(&own_key, value.as_ref()),
        Ok((key(), record))
    );
}
