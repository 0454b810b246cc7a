//! The values are those that Kafka 4.3.1's generated classes write for the same fields.

use super::*;

#[test]
fn records_have_the_bytes_of_kafka() {
    let member = MemberMetadata {
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: ["t".to_owned()].into(),
        rebalance_timeout_ms: 9,
        assignor: Some("range".into()),
        ..MemberMetadata::default()
    };
    let protocols = vec![("p".into(), Bytes::from_static(&[1]))];
    let classic = MemberMetadata {
        classic: Some(ClassicMetadata {
            session_timeout_ms: 8,
            protocols,
        }),
        ..member.clone()
    };
    let current = CurrentAssignment {
        epoch: 2,
        previous_epoch: 1,
        state: MemberState::Unrevoked,
        assigned: of_topic(1, &[0, 3]).into_iter().zip(1..).collect(),
        revoking: PartitionEpochs::new(),
    };
    let resolved = ResolvedPattern {
        topics: ["t".to_owned()].into(),
        version: 4,
        timestamp_ms: 5,
    };
    let m = || "m".to_owned();
    for (record, key, value) in [
        (
            ConsumerRecord::GroupEpoch(Some(GroupEpoch {
                epoch: 2,
                metadata_hash: 7,
            })),
            "0003000167",
            "0000000000020100080000000000000007",
        ),
        (
            ConsumerRecord::Member(m(), Some(member.into())),
            "000500016700016d",
            "00000269000263032f6802027401000000090672616e676501000100",
        ),
        (
            ConsumerRecord::Member(m(), Some(classic.into())),
            "000500016700016d",
            "00000269000263032f6802027401000000090672616e676501000c010000000802027002010000",
        ),
        (
            ConsumerRecord::TargetEpoch(Some(TargetEpoch {
                epoch: 2,
                timestamp_ms: 5,
            })),
            "0006000167",
            "0000000000020100080000000000000005",
        ),
        (
            ConsumerRecord::Target(m(), Some(of_topic(1, &[0, 3]))),
            "000700016700016d",
            "000002000000000000000000000000000000010300000000000000030000",
        ),
        (
            ConsumerRecord::Current(m(), Some(current)),
            "000800016700016d",
            "000000000002000000010102000000000000000000000000000000010300000000000000030100090300000001000000020100",
        ),
        (
            ConsumerRecord::Pattern(m(), Some(resolved)),
            "001000016700016d",
            "00000202740000000000000004000000000000000500",
        ),
    ] {
        let record = LogRecord::Consumer {
            group: "g".into(),
            record,
        };
        assert_bytes(&record, key, value);
    }
}

#[test]
fn the_metadata_hash_is_that_of_kafka_without_racks() {
    let mut h = Harness::new(&[("foo", 2)]);
    h.send(&join_request("a", &["foo", "missing"])).unwrap();
    assert_eq!(
        h.coordinator.modern.consumer["g"].metadata_hash(),
        4_908_756_985_176_566_361
    );
}
