//! Chooses the uploaded segments that a new replica does not copy from its leader (KIP-1023,
//! ADR 22). Pure.
//!
//! The caller makes a [`Skip`], has the store confirm its segments in order, commits
//! [`Skip::eviction`], and only then starts the log.

use std::ops::Range;
use std::sync::Arc;

use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, Eviction, RemoteLogImage};
use strandline_types::{LeaderEpoch, Offset, RemoteLogSegmentMetadata, TopicIdPartition};

/// A log as its leader has described it, after the leader's takeover.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    pub partition: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub log_start_offset: Offset,
    pub local_start_offset: Offset,
}

/// The remote log of a partition, if a replica that follows `leader_epoch` may rely on it in place
/// of the leader's segments.
pub fn skippable_log(
    image: &ClusterImage,
    partition: TopicIdPartition,
    leader_epoch: LeaderEpoch,
) -> Option<&Arc<RemoteLogImage>> {
    let log = image.remote_log(partition)?;
    let is_reliable = records_evictions(image)
        && image.eviction(partition)?.leader_epoch == leader_epoch
        // The image may lack the truncation with which the leader has ended another history.
        && log.unclean_election().is_none()
        // A corrupt object has the right length, and the metadata do not say which one it is.
        && image.recovery().state.scrub.faults == 0;
    is_reliable.then_some(log)
}

fn records_evictions(image: &ClusterImage) -> bool {
    image.feature_level(STRANDLINE_VERSION) >= LEVEL_4
}

/// The request that a replica commits before its log begins at `offset`. The earlier records then
/// count as evicted, so that a disabling of tiered storage does not drop them unasked. `None` if
/// the image has no such records, or cannot record them.
pub fn eviction_below(
    image: &ClusterImage,
    partition: TopicIdPartition,
    offset: Offset,
) -> Option<Eviction> {
    let mut request = image
        .eviction(partition)
        .filter(|_| records_evictions(image))?;
    request.end_offset = offset;
    request.newest_record_ms = image
        .remote_log(partition)?
        .readable()
        .filter(|entry| entry.base_offset < offset)
        .map(RemoteLogSegmentMetadata::newest_record_ms)
        .max()?;
    Some(request)
}

/// The records that both the leader's disk and the remote log have.
#[derive(Debug)]
pub struct Skip {
    image: Arc<ClusterImage>,
    partition: TopicIdPartition,
    log: Arc<RemoteLogImage>,
    offsets: Range<Offset>,
    /// The store has confirmed every record of `offsets` below.
    confirmed_end: Offset,
}

impl Skip {
    /// `None` if the replica must copy all that the leader has.
    pub fn plan(image: Arc<ClusterImage>, leader: LeaderLog) -> Option<Self> {
        let log = skippable_log(&image, leader.partition, leader.leader_epoch)?.clone();
        let log_start = leader.log_start_offset.max(committed_start(&log));
        let offsets = leader.local_start_offset.max(log_start)..log.covered_until(log_start);
        (!offsets.is_empty()).then_some(Self {
            image,
            partition: leader.partition,
            log,
            confirmed_end: offsets.start,
            offsets,
        })
    }

    /// The remote log on which the plan was made.
    pub fn log(&self) -> &Arc<RemoteLogImage> {
        &self.log
    }

    /// Whether the store must confirm this segment, or some segments of this page.
    pub fn needs(&self, entry: &RemoteLogSegmentMetadata) -> bool {
        entry.base_offset < self.offsets.end && entry.end_offset > self.offsets.start
    }

    /// Notes that the store has the objects of a segment. The segment counts only if it continues
    /// the confirmed ones, and has records.
    pub fn confirm(&mut self, segment: &RemoteLogSegmentMetadata) {
        if segment.base_offset <= self.confirmed_end && !segment.is_gap() {
            self.confirmed_end = self.confirmed_end.max(segment.end_offset);
        }
    }

    /// Whether retention, a merge or compaction has released the first unconfirmed segment since
    /// the plan. Its objects are then missing for a good reason, and a new plan skips more.
    pub fn is_overtaken(&self, newer: &ClusterImage) -> bool {
        let offset = self.confirmed_end;
        let holder = |log: &RemoteLogImage| log.segment_for(offset).map(|entry| entry.id);
        newer
            .remote_log(self.partition)
            .is_none_or(|log| committed_start(log) > offset || holder(log) != holder(&self.log))
    }

    /// The request to commit, whose `end_offset` is the start of the replica's log. `None` if
    /// nothing is confirmed.
    ///
    /// The request has the epochs of the plan, so the controller ignores it after an election or a
    /// disabling.
    pub fn eviction(&self) -> Option<Eviction> {
        eviction_below(&self.image, self.partition, self.confirmed_end)
            .filter(|_| self.confirmed_end > self.offsets.start)
    }
}

fn committed_start(log: &RemoteLogImage) -> Offset {
    log.tiering().unwrap_or_default().log_start_offset
}

#[cfg(test)]
mod tests {
    use strandline_metadata::{ConfigResource, MetadataRecord, PartitionImage, TieringState};
    use strandline_types::Contents;

    use super::*;
    use crate::planner::tests::remote_segment;

    fn partition() -> TopicIdPartition {
        remote_segment(0, 1).partition
    }

    fn level(level: i16) -> MetadataRecord {
        let name = STRANDLINE_VERSION.into();
        MetadataRecord::FeatureLevel { name, level }
    }

    fn tiering(value: &str) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Topic("t".into()),
            key: "remote.storage.enable".into(),
            value: Some(value.into()),
        }
    }

    fn leader_epoch(epoch: i32) -> MetadataRecord {
        MetadataRecord::Partition {
            topic_id: partition().topic_id,
            partition: partition().partition,
            state: PartitionImage {
                leader_epoch: LeaderEpoch(epoch),
                ..PartitionImage::default()
            },
        }
    }

    fn log_start(log_start_offset: Offset) -> MetadataRecord {
        MetadataRecord::Tiering {
            partition: partition(),
            state: TieringState {
                log_start_offset,
                ..TieringState::default()
            },
        }
    }

    /// The segments hold the offsets 0 to 30 and 40 to 50.
    fn image(change: Option<MetadataRecord>) -> Arc<ClusterImage> {
        let mut image = ClusterImage::default();
        let topic = MetadataRecord::Topic {
            id: partition().topic_id,
            name: "t".into(),
        };
        let segments = [0, 10, 20, 40].map(|base| remote_segment(base, base + 10));
        [level(4), topic, tiering("true"), leader_epoch(0)]
            .into_iter()
            .chain(segments.map(MetadataRecord::RemoteSegment))
            .chain(change)
            .for_each(|record| image.apply(record));
        Arc::new(image)
    }

    fn plan(change: Option<MetadataRecord>, local_start_offset: Offset) -> Option<Skip> {
        let leader = LeaderLog {
            partition: partition(),
            leader_epoch: LeaderEpoch(0),
            log_start_offset: 0,
            local_start_offset,
        };
        Skip::plan(image(change), leader)
    }

    #[test]
    fn a_replica_skips_only_the_confirmed_segments_that_continue_each_other() {
        let start = |local_start, confirmed: &[Offset]| {
            let mut skip = plan(None, local_start)?;
            let segments = confirmed
                .iter()
                .map(|base| remote_segment(*base, base + 10));
            let needed: Vec<_> = segments.filter(|segment| skip.needs(segment)).collect();
            needed.iter().for_each(|segment| skip.confirm(segment));
            skip.eviction()
                .map(|request| (request.end_offset, request.newest_record_ms))
        };
        assert_eq!(start(0, &[0, 10, 20, 40]), Some((30, 300)));
        assert_eq!(start(0, &[0, 20]), Some((10, 100)));
        assert_eq!(start(0, &[10, 20]), None);
        assert_eq!(start(15, &[10, 20]), Some((30, 300)));
        assert_eq!(start(15, &[]), None);
        assert_eq!(start(30, &[40]), None);
    }

    #[test]
    fn the_records_that_a_leader_has_in_a_gap_are_copied() {
        let mut skip = plan(None, 0).unwrap();
        let mut gap = remote_segment(0, 10);
        gap.contents = Contents::Gap;
        skip.confirm(&gap);
        assert_eq!(skip.eviction(), None);
    }

    #[test]
    fn nothing_is_skipped_unless_the_remote_log_is_reliable_and_the_eviction_can_be_recorded() {
        let unclean = MetadataRecord::UncleanElection {
            partition: partition(),
            leader_epoch: LeaderEpoch(0),
        };
        assert!(plan(None, 0).is_some());
        for change in [level(3), tiering("false"), leader_epoch(1), unclean] {
            assert!(plan(Some(change.clone()), 0).is_none(), "{change:?}");
        }
    }

    #[test]
    fn a_segment_that_retention_has_released_needs_no_confirmation() {
        let expired = || Some(log_start(10));
        let skip = plan(None, 0).unwrap();
        assert!(!skip.is_overtaken(&image(None)));
        assert!(skip.is_overtaken(&image(expired())));
        assert!(!plan(expired(), 0).unwrap().needs(&remote_segment(0, 10)));
    }
}
