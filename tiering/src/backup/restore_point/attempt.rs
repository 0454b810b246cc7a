//! Decides which captured logs form one instant. Pure.
//!
//! Each broker pauses its appends and captures its logs. No broker is resumed before all have
//! responded. So the pauses of those that were still paused overlap, their log end offsets existed
//! together, and every cause of a captured record is captured too. No clocks are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minicbor::{Decode, Encode};
use strandline_metadata::recovery::UnsavedTopic;
use strandline_metadata::{
    ClusterImage, MetadataRecord, RemoteLogImage, append_records, snapshot_of,
};
use strandline_types::{
    BrokerId, EpochStart, LeaderEpoch, Mutant, Offset, TimestampMs, TopicIdPartition, is_mutant,
};

use super::base::MetadataBase;
use super::format::{RestorePoint, TailBundleId, split_secrets};
use super::tail::Tail;
use crate::keys::PointKey;

/// A leader's log during a pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Capture {
    #[n(0)]
    pub leader_epoch: LeaderEpoch,
    #[n(1)]
    pub log_start_offset: Offset,
    #[n(2)]
    pub local_start_offset: Offset,
    #[n(3)]
    pub last_stable_offset: Offset,
    #[n(4)]
    pub high_watermark: Offset,
    #[n(5)]
    pub log_end_offset: Offset,
    #[n(6)]
    pub epochs: Vec<EpochStart>,
    #[n(7)]
    pub open_producers: Vec<i64>,
}

/// A broker's response to the end of a pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct PauseReport {
    /// `false` if the broker had resumed by itself.
    #[n(0)]
    pub was_paused: bool,
    #[n(1)]
    pub captures: BTreeMap<TopicIdPartition, Capture>,
}

/// A restore point before its uploads.
#[derive(Clone, Debug)]
pub struct Draft {
    pub image: Arc<ClusterImage>,
    /// The tails that each leader must complete, once its high watermark has reached their ends.
    /// For a partition of an unsaved topic, a replica gets the earlier tail and finds the end itself.
    pub uploads: BTreeMap<BrokerId, BTreeMap<TopicIdPartition, Tail>>,
    /// Until a leader's upload replaces it, each tail is that of an unavailable partition.
    tails: BTreeMap<TopicIdPartition, Tail>,
    unavailable: BTreeSet<TopicIdPartition>,
    bundles: BTreeMap<TailBundleId, u64>,
}

impl Draft {
    /// Every broker had applied `before` when it paused. `image` has all that was committed until the
    /// pause ended, so it shows whether a partition had another leader.
    pub fn new(
        before: &ClusterImage,
        image: Arc<ClusterImage>,
        reports: &BTreeMap<BrokerId, PauseReport>,
        previous: Option<&RestorePoint>,
    ) -> Self {
        let mut draft = Self {
            image: image.clone(),
            uploads: BTreeMap::new(),
            tails: BTreeMap::new(),
            unavailable: BTreeSet::new(),
            bundles: previous.map_or_default(|point| point.bundles.clone()),
        };
        for topic in image.topics() {
            let is_opted_out = is_opted_out(&image, &topic.name);
            for (number, state) in &topic.partitions {
                let id = TopicIdPartition {
                    topic_id: topic.id,
                    partition: *number,
                };
                let remote = image.remote_state(id).cloned().unwrap_or_default();
                let earlier = previous.and_then(|point| point.tails.get(&id));
                let report = state
                    .leader
                    .and_then(|leader| reports.get(&leader))
                    .filter(|report| report.was_paused || is_mutant(Mutant::CaptureWithoutPause));
                let capture = report.and_then(|report| report.captures.get(&id));
                // The first leader of a new partition has not opened the log yet.
                let is_empty = report.is_some()
                    && capture.is_none()
                    && before.partition(id).is_none()
                    && state.leader_epoch == LeaderEpoch(0);
                let tail = capture
                    .filter(|capture| capture.leader_epoch == state.leader_epoch)
                    .and_then(|capture| capture.tail(&remote));
                let fallback = Tail::fallback(earlier, &remote);
                if is_opted_out {
                    draft
                        .tails
                        .insert(id, tail.unwrap_or(fallback).without_records());
                    continue;
                }
                let is_unchanged = tail.is_none()
                    && image.idle_end(id) == Some(fallback.log_end())
                    && fallback.continues(&remote);
                draft.tails.insert(id, fallback);
                draft
                    .unavailable
                    .extend((!is_empty && !is_unchanged).then_some(id));
                if let Some((leader, tail)) = state.leader.zip(tail) {
                    draft
                        .uploads
                        .entry(leader)
                        .or_default()
                        .insert(id, tail.continuing(earlier));
                }
            }
        }
        draft.add_unsaved_topics(reports, previous);
        draft
    }

    fn add_unsaved_topics(
        &mut self,
        reports: &BTreeMap<BrokerId, PauseReport>,
        previous: Option<&RestorePoint>,
    ) {
        for (id, mut holders) in self.image.unsaved_topics().flat_map(UnsavedTopic::holders) {
            let remote = self.image.remote_state(id).cloned().unwrap_or_default();
            // An undelete creates another topic, to which no truncation applies.
            let earlier = previous.and_then(|point| point.tails.get(&id));
            let earlier =
                earlier.and_then(|tail| tail.without_void_records(self.image.links(), id));
            let tail = Tail::fallback(earlier.as_ref(), &remote);
            holders.retain(|holder| reports.contains_key(holder));
            // After a failure, chance picks the replica, because one may have lost the log.
            let failed = previous.filter(|point| point.unavailable.contains(&id));
            let turn = failed.map_or(0, |point| crate::crc32c(&point.key.id.to_le_bytes()));
            let turn = (turn as usize).checked_rem(holders.len());
            if let Some(holder) = turn.and_then(|turn| holders.get(turn)) {
                let uploads = self.uploads.entry(*holder).or_default();
                uploads.insert(id, tail.clone());
            }
            self.tails.insert(id, tail);
            self.unavailable.insert(id);
        }
    }

    fn count_existing<'a>(&self, ids: impl Iterator<Item = &'a TopicIdPartition>) -> usize {
        ids.filter(|id| self.image.partition(**id).is_some())
            .count()
    }

    /// Whether the uploads can make the restore point complete.
    pub fn has_all_leaders(&self) -> bool {
        self.count_existing(self.uploads.values().flat_map(BTreeMap::keys))
            == self.count_existing(self.unavailable.iter())
    }

    /// Takes the result of one leader's upload.
    pub fn add(
        &mut self,
        tails: BTreeMap<TopicIdPartition, Tail>,
        bundles: BTreeMap<TailBundleId, u64>,
    ) {
        self.bundles.extend(bundles);
        for (partition, tail) in tails {
            if tail.missing().is_empty() && self.unavailable.remove(&partition) {
                self.tails.insert(partition, tail);
            }
        }
    }

    /// As [`Self::finish_on`], without a base.
    pub fn finish(self, id: u64, time_ms: TimestampMs) -> (RestorePoint, Vec<MetadataRecord>) {
        self.finish_on(&MetadataBase::default(), id, time_ms)
    }

    /// The restore point, and the secrets that it leaves out.
    pub fn finish_on(
        mut self,
        base: &MetadataBase,
        id: u64,
        time_ms: TimestampMs,
    ) -> (RestorePoint, Vec<MetadataRecord>) {
        let named: BTreeSet<_> = self
            .tails
            .values()
            .flat_map(|tail| &tail.runs)
            .map(|run| run.bundle)
            .collect();
        self.bundles.retain(|bundle, _| named.contains(bundle));
        self.bundles.extend(base.objects());
        let mut secrets = Vec::new();
        let image = snapshot_of(|bytes| {
            base.append_segments(&self.image, bytes);
            secrets = split_secrets(&self.image, |record| append_records(bytes, [record]));
        });
        let key = PointKey {
            id,
            time_ms,
            is_complete: self.count_existing(self.unavailable.iter()) == 0,
        };
        (
            RestorePoint {
                key,
                image,
                tails: self.tails,
                bundles: self.bundles,
                unavailable: self.unavailable,
            },
            secrets,
        )
    }
}

/// See [`ClusterImage::is_opted_out`].
pub fn is_opted_out(image: &ClusterImage, topic: &str) -> bool {
    image.is_opted_out(topic)
}

impl Capture {
    /// The tail of a deleted topic's log. `None` if the log lacks records that the bucket has,
    /// unless a later leader has replaced them.
    pub fn last_tail(mut self, remote: &RemoteLogImage, earlier: &Tail) -> Option<Tail> {
        self.last_stable_offset = self.log_end_offset;
        self.high_watermark = self.log_end_offset;
        let tail = self.tail(remote)?;
        let is_current = tail.end_offset >= earlier.end_offset || self.replaces(earlier);
        (is_current && tail.fits(remote)).then(|| tail.continuing(Some(earlier)))
    }

    /// Whether the last record of this shorter log is of a leader that came after all that `earlier`
    /// knows. Then the partition itself has dropped the end of `earlier`, by the repair of a mirror or
    /// by an unclean election. A stale log, or one that has only lost its end, has no such record.
    fn replaces(&self, earlier: &Tail) -> bool {
        let own = EpochStart::epoch_at(&self.epochs, self.log_end_offset.saturating_sub(1));
        let known = earlier.epochs.last().map(|entry| entry.epoch);
        self.local_start_offset < self.log_end_offset
            && own.zip(known).is_some_and(|(own, known)| own > known)
    }

    /// The tail without runs. `None` if the remote segments are newer than the capture: they could
    /// show a transaction as committed that the restore aborts elsewhere.
    fn tail(&self, remote: &RemoteLogImage) -> Option<Tail> {
        // `acks=1` responds ahead of the high watermark, and a new leader's may lag.
        let end_offset = if is_mutant(Mutant::CaptureHighWatermark) {
            self.high_watermark
        } else if is_mutant(Mutant::CaptureLastStableOffset) {
            self.last_stable_offset
        } else {
            self.log_end_offset
        };
        let log_start_offset = self
            .log_start_offset
            .max(remote.tiering().unwrap_or_default().log_start_offset);
        if log_start_offset > end_offset
            || remote.highest_remote_offset() >= self.last_stable_offset.max(log_start_offset)
        {
            return None;
        }
        // A gap has no records, but a leader after a further unclean election may serve them from its disk.
        let local_start = self.local_start_offset.max(log_start_offset);
        let covered = remote.covered_until(local_start);
        let mut entries = remote.readable();
        let gap = entries.find(|entry| entry.is_gap() && entry.end_offset > local_start);
        Some(Tail {
            log_start_offset,
            start_offset: gap.map_or(covered, |gap| gap.base_offset.max(local_start).min(covered)),
            end_offset,
            epochs: self.epochs.clone(),
            open_producers: self.open_producers.clone(),
            runs: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tail::Run;
    use super::*;

    fn lineage(starts: &[(i32, Offset)]) -> Vec<EpochStart> {
        let entry = |&(epoch, start_offset): &(i32, Offset)| EpochStart {
            epoch: LeaderEpoch(epoch),
            start_offset,
        };
        starts.iter().map(entry).collect()
    }

    /// Follows a tail that has the offsets up to 200, and whose leader in epoch 4 has written nothing.
    fn last_tail(starts: &[(i32, Offset)], log_end_offset: Offset) -> Option<Tail> {
        let earlier = Tail {
            end_offset: 200,
            epochs: lineage(&[(0, 0), (2, 100), (4, 200)]),
            runs: vec![Run {
                base_offset: 0,
                end_offset: 200,
                bundle: TailBundleId {
                    point: 1,
                    random: 0,
                },
                position: 0,
                length: 200,
                crc32c: 0,
            }],
            ..Tail::default()
        };
        let capture = Capture {
            log_end_offset,
            epochs: lineage(starts),
            ..Capture::default()
        };
        capture.last_tail(&RemoteLogImage::default(), &earlier)
    }

    #[test]
    fn a_shorter_log_of_a_later_leader_replaces_every_saved_record() {
        let starts = [(0, 0), (2, 100), (5, 130)];
        let expected = Tail {
            end_offset: 150,
            epochs: lineage(&starts),
            ..Tail::default()
        };
        assert_eq!(last_tail(&starts, 150), Some(expected));
        let longer = last_tail(&[(0, 0), (2, 100), (5, 200)], 220).unwrap();
        assert_eq!(longer.missing().first(), Some(&(200..220)));
    }

    #[test]
    fn a_shorter_log_without_a_record_of_a_later_leader_is_rejected() {
        let rejects = |starts: &[(i32, Offset)], end| last_tail(starts, end).is_none();
        assert!(rejects(&[(0, 0)], 150), "stale");
        assert!(rejects(&[(0, 0), (2, 100), (5, 200)], 150), "partly lost");
        assert!(rejects(&[(0, 0), (2, 100), (5, 150)], 150), "only elected");
        assert!(rejects(&[(0, 0), (3, 90)], 150), "elected and replaced");
        assert!(rejects(&[(5, 0)], 0), "empty");
    }
}
