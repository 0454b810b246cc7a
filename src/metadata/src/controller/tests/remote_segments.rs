//! Which leader may note the copy of a segment.

use strandline_types::Contents;

use super::*;

#[test]
fn only_the_current_leader_may_copy_and_nothing_twice() {
    let mut cluster = Cluster::new(1);
    cluster.run(Command::CreateTopic(topic("t", 1))).unwrap();
    let partition = cluster.tp("t");
    let segment = |attempt: u128, base: i64, state| RemoteLogSegmentMetadata {
        id: RemoteLogSegmentId(Uuid::from_u128(attempt)),
        partition,
        base_offset: base,
        end_offset: base + 10,
        max_timestamp_ms: 0,
        broker_id: BrokerId(1),
        leader_epoch: LeaderEpoch(0),
        event_timestamp_ms: 0,
        segment_leader_epochs: vec![],
        state,
        contents: Contents::own((100, 0), (0, 0)),
    };
    let mut step = |s: RemoteLogSegmentMetadata| {
        cluster.run(Command::UpdateRemoteSegment(s))?;
        Ok::<_, Refusal>(cluster.image.clone())
    };
    assert!(
        step(segment(1, 0, CopySegmentFinished)).is_err(),
        "never started"
    );
    step(segment(1, 0, CopySegmentStarted)).unwrap();
    let stale = RemoteLogSegmentMetadata {
        leader_epoch: LeaderEpoch(7),
        ..segment(1, 0, CopySegmentFinished)
    };
    assert!(step(stale).is_err());
    let after = step(segment(1, 0, CopySegmentFinished)).unwrap();
    let log = after.remote_log(partition).unwrap();
    assert_eq!(log.highest_remote_offset(), 9);
    assert_eq!(log.segment_for(9).unwrap().base_offset, 0);
    assert!(log.segment_for(10).is_none());
    assert!(
        step(segment(2, 0, CopySegmentStarted)).is_err(),
        "copied already"
    );
    step(segment(2, 20, CopySegmentStarted)).unwrap();
    let with_gap = step(segment(2, 20, CopySegmentFinished));
    assert!(with_gap.is_err(), "offsets 10 to 19 would be missing");
    let overlapping = RemoteLogSegmentMetadata {
        end_offset: 15,
        ..segment(4, 5, CopySegmentStarted)
    };
    step(overlapping).unwrap();
    step(segment(3, 10, CopySegmentStarted)).unwrap();
    step(segment(1, 0, DeleteSegmentStarted)).unwrap();
    assert!(
        step(segment(1, 0, CopySegmentFinished)).is_err(),
        "no way back"
    );
    let after = step(segment(1, 0, DeleteSegmentFinished)).unwrap();
    assert_eq!(after.remote_log(partition).unwrap().segments().count(), 3);
    step(segment(3, 10, CopySegmentFinished)).unwrap();
    let mut abandon = |attempt| {
        let id = RemoteLogSegmentId(Uuid::from_u128(attempt));
        cluster.run(Command::AbandonCopy { partition, id })
    };
    abandon(4).unwrap();
    abandon(99).unwrap();
    assert!(
        abandon(3).is_err(),
        "it has finished, and others may rely on it"
    );
}

#[test]
fn an_unclean_election_is_remembered_through_recovery_clean_elections_and_snapshots() {
    for (level, expected) in [(3, Some(LeaderEpoch(2))), (2, None)] {
        let mut cluster = Cluster::new(2);
        cluster.image.apply(MetadataRecord::FeatureLevel {
            name: crate::features::STRANDLINE_VERSION.into(),
            level,
        });
        cluster.create("t", &[1, 2], &[]);
        let partition = cluster.tp("t");
        let segment = RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(Uuid::from_u128(1)),
            partition,
            base_offset: 0,
            end_offset: 10,
            max_timestamp_ms: 0,
            broker_id: BrokerId(1),
            leader_epoch: LeaderEpoch(0),
            event_timestamp_ms: 0,
            segment_leader_epochs: vec![],
            state: CopySegmentFinished,
            contents: Contents::own((100, 0), (0, 0)),
        };
        cluster.image.apply(MetadataRecord::RemoteSegment(segment));
        let remembered =
            |image: &ClusterImage| image.remote_log(partition).unwrap().unclean_election();
        cluster.set_isr(1, "t", &[1]);
        cluster.fence(1);
        assert_eq!(remembered(&cluster.image), None);
        cluster.elect(ElectionKind::Unclean, "t").unwrap();
        cluster.recover(2, "t");
        cluster.start(2, &[2], false);
        cluster.start(1, &[1], true);
        cluster.set_isr(2, "t", &[2, 1]);
        cluster.elect(ElectionKind::Preferred, "t").unwrap();
        assert!(!cluster.partition("t").leader_recovering);
        assert_eq!(remembered(&cluster.image), expected, "level {level}");
        let restored = crate::decode_image(&crate::encode_image(&cluster.image)).unwrap();
        assert_eq!(remembered(&restored), expected, "level {level}");
    }
}
