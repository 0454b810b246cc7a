//! Requests are fenced by both epochs, and only a committed decision releases a readable segment.

use strandline_types::{Contents, TopicId};
use uuid::Uuid;

use super::*;
use crate::controller::{ControllerContext, decide};
use crate::image::PartitionImage;
use crate::record::ConfigResource;
use crate::snapshot::{decode_image, encode_image};

const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::from_u128(7)),
    partition: 0,
};
const LEADER: (BrokerId, LeaderEpoch) = (BrokerId(1), LeaderEpoch(4));

fn run(image: &mut ClusterImage, command: Command) -> Result<(), Refusal> {
    let context = ControllerContext {
        remote_enabled: true,
        ..ControllerContext::default()
    };
    let decision = decide(image, &context, command)?;
    decision.records.into_iter().for_each(|r| image.apply(r));
    Ok(())
}

fn command(image: &ClusterImage, action: TierAction) -> Command {
    tier_command(image, PARTITION, LEADER, action).unwrap()
}

fn act(image: &mut ClusterImage, action: TierAction) -> Result<(), Refusal> {
    run(image, command(image, action))
}

fn set_tiering(image: &mut ClusterImage, enabled: bool) {
    let configs = [
        ("remote.storage.enable".into(), enabled.to_string()),
        ("remote.log.delete.on.disable".into(), "true".into()),
    ];
    let change = Command::ReplaceConfigs {
        resource: ConfigResource::Topic("t".into()),
        configs: configs.into(),
    };
    run(image, change).unwrap();
}

fn started(base_offset: Offset, end_offset: Offset) -> RemoteLogSegmentMetadata {
    RemoteLogSegmentMetadata {
        id: RemoteLogSegmentId(Uuid::from_u64_pair(base_offset as u64, end_offset as u64)),
        partition: PARTITION,
        base_offset,
        end_offset,
        max_timestamp_ms: 0,
        broker_id: LEADER.0,
        leader_epoch: LEADER.1,
        event_timestamp_ms: 0,
        segment_leader_epochs: vec![],
        state: RemoteLogSegmentState::CopySegmentStarted,
        contents: Contents::own((100, 0), (0, 0)),
    }
}

fn finished(base_offset: Offset, end_offset: Offset) -> TierAction {
    TierAction::FinishUpload(RemoteLogSegmentMetadata {
        state: RemoteLogSegmentState::CopySegmentFinished,
        ..started(base_offset, end_offset)
    })
}

fn upload(image: &mut ClusterImage, base: Offset, end: Offset) -> Result<(), Refusal> {
    act(image, TierAction::StartUpload(started(base, end)))?;
    act(image, finished(base, end))
}

fn release(below: Offset) -> TierAction {
    TierAction::Release {
        below,
        event_timestamp_ms: 0,
    }
}

fn set_level(image: &mut ClusterImage, level: i16) {
    let name = STRANDLINE_VERSION.into();
    image.apply(MetadataRecord::FeatureLevel { name, level });
}

fn tiered(level: i16) -> ClusterImage {
    let mut image = ClusterImage::default();
    set_level(&mut image, level);
    image.apply(MetadataRecord::Topic {
        id: PARTITION.topic_id,
        name: "t".into(),
    });
    image.apply(MetadataRecord::Partition {
        topic_id: PARTITION.topic_id,
        partition: 0,
        state: PartitionImage {
            leader: Some(LEADER.0),
            leader_epoch: LEADER.1,
            ..PartitionImage::default()
        },
    });
    set_tiering(&mut image, true);
    image
}

fn readable(image: &ClusterImage) -> Vec<Offset> {
    let log = image.remote_log(PARTITION).into_iter();
    let entries = log.flat_map(|log| log.readable());
    entries.map(|entry| entry.base_offset).collect()
}

#[test]
fn a_segment_is_released_only_below_the_committed_log_start() {
    let mut image = tiered(LEVEL_3);
    upload(&mut image, 0, 10).unwrap();
    upload(&mut image, 10, 20).unwrap();
    assert!(act(&mut image, release(10)).is_err());
    let unfenced = Command::UpdateRemoteSegment(RemoteLogSegmentMetadata {
        state: RemoteLogSegmentState::DeleteSegmentStarted,
        ..started(0, 10)
    });
    assert!(run(&mut image, unfenced).is_err());
    act(&mut image, TierAction::AbandonUpload(started(0, 10).id)).unwrap();
    assert_eq!(readable(&image), [0, 10]);
    act(&mut image, TierAction::AdvanceLogStart(15)).unwrap();
    act(&mut image, TierAction::AdvanceLogStart(5)).unwrap();
    act(&mut image, release(15)).unwrap();
    assert_eq!(readable(&image), [10]);
    assert_eq!(decode_image(&encode_image(&image)).unwrap(), image);
}

#[test]
fn releasing_overlapping_segments_one_by_one_leaves_no_hole() {
    let mut image = tiered(2);
    for (base, end) in [(0, 3), (3, 6), (0, 15), (15, 22)] {
        upload(&mut image, base, end).unwrap();
    }
    while tier_command(&image, PARTITION, LEADER, release(15)).is_some() {
        act(&mut image, release(15)).unwrap();
        let log = image.remote_log(PARTITION).unwrap();
        let first = log.readable().next().unwrap().base_offset;
        assert_eq!(log.covered_until(first), 22);
    }
    assert_eq!(readable(&image).len(), 1);
}

#[test]
fn disabling_releases_everything_in_one_decision_at_every_level() {
    for level in [2, LEVEL_3] {
        let mut image = tiered(level);
        upload(&mut image, 0, 10).unwrap();
        upload(&mut image, 10, 20).unwrap();
        act(&mut image, TierAction::StartUpload(started(20, 30))).unwrap();
        let late = command(&image, finished(20, 30));
        set_tiering(&mut image, false);
        assert_eq!(readable(&image), [0; 0], "level {level}");
        set_tiering(&mut image, true);
        assert!(run(&mut image, late).is_err(), "level {level}");
    }
}

#[test]
fn a_request_of_an_earlier_epoch_is_refused() {
    let mut image = tiered(LEVEL_3);
    upload(&mut image, 0, 10).unwrap();
    let action = TierAction::AdvanceLogStart(10);
    let earlier_leader = (LEADER.0, LeaderEpoch(3));
    let stale = tier_command(&image, PARTITION, earlier_leader, action.clone());
    assert!(run(&mut image, stale.unwrap()).is_err());
    let late = command(&image, action);
    set_tiering(&mut image, false);
    set_tiering(&mut image, true);
    assert!(run(&mut image, late).is_err());
    let expected = TieringState {
        compaction: None,
        epoch: 1,
        log_start_offset: 0,
        released_end_offset: 10,
    };
    assert_eq!(state_of(&image, PARTITION), Some(expected));
}

#[test]
fn an_upload_leaves_no_hole_and_may_fill_one_of_a_lower_level() {
    let mut image = tiered(2);
    upload(&mut image, 20, 30).unwrap();
    set_level(&mut image, LEVEL_3);
    assert!(upload(&mut image, 10, 20).is_err());
    assert!(upload(&mut image, 31, 40).is_err());
    assert!(upload(&mut image, 22, 30).is_err());
    upload(&mut image, 0, 25).unwrap();
    let log = image.remote_log(PARTITION).unwrap();
    assert_eq!((log.covered_until(0), log.covered_from(30)), (30, 0));
    assert_eq!((log.covered_until(31), log.covered_from(31)), (31, 31));
}

#[test]
fn the_state_outlives_the_segments_and_goes_with_the_topic() {
    let mut image = tiered(LEVEL_3);
    act(&mut image, TierAction::AdvanceLogStart(10)).unwrap();
    assert!(image.remote_log(PARTITION).is_none());
    assert_eq!(decode_image(&encode_image(&image)).unwrap(), image);
    run(&mut image, Command::DeleteTopic(PARTITION.topic_id)).unwrap();
    assert!(image.remote_state(PARTITION).is_none());
    assert_eq!(image.purging().count(), 0);
}
