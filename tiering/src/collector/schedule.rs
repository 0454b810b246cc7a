//! The garbage collector's decisions: which released objects are deleted when, and when the quorum may forget them. Pure. The
//! state holds only times, so a collector that starts without it repeats work and skips none.

use std::collections::BTreeMap;

use strandline_metadata::controller::{BundleCommand, Command};
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::Pins;
use strandline_metadata::{BundleState, ClusterImage, SegmentBundle};
use strandline_types::{
    BrokerId, MonotonicMs, RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState,
    TopicId, TopicIdPartition,
};

/// An upload that was abandoned may still write: its broker may not know yet, and a request that timed out may arrive. So its
/// objects are deleted repeatedly for this long before its entry is forgotten. The completion of a multipart upload may
/// take 15 minutes.
pub const LINGER_MS: i64 = 1_200_000;
/// The bounds of the pause between two deletions of the same garbage.
const MIN_PAUSE_MS: i64 = 500;
const MAX_RETRY_PAUSE_MS: i64 = 30_000;
const MAX_LINGER_PAUSE_MS: i64 = 120_000;
const MAX_BORROWED_PAUSE_MS: i64 = 3_600_000;

/// Objects that a committed record has released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Garbage {
    /// The objects that an entry in `DeleteSegmentStarted` names.
    Entry(Box<RemoteLogSegmentMetadata>),
    Bundle(SegmentBundle),
    /// The prefix of a deleted topic.
    Topic {
        id: TopicId,
        has_unfinished_uploads: bool,
        /// A clone needs some of the objects. The others are deleted as its log start advances.
        is_borrowed: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Entry(RemoteLogSegmentId),
    Bundle(RemoteLogSegmentId),
    Topic { id: TopicId, is_borrowed: bool },
}

/// An announced extent has neither length nor checksum until its upload has finished.
pub(super) fn is_unfinished(entry: &RemoteLogSegmentMetadata) -> bool {
    let mut extents = entry.extents();
    extents.any(|(extent, _)| extent.length == 0 && extent.crc32c == 0)
}

impl Garbage {
    fn key(&self) -> Key {
        match self {
            Self::Entry(entry) => Key::Entry(entry.id),
            Self::Bundle(bundle) => Key::Bundle(bundle.id),
            &Self::Topic {
                id, is_borrowed, ..
            } => Key::Topic { id, is_borrowed },
        }
    }

    fn may_be_written(&self) -> bool {
        match self {
            Self::Entry(entry) => is_unfinished(entry),
            Self::Bundle(bundle) => bundle.state == BundleState::Abandoned,
            Self::Topic {
                has_unfinished_uploads,
                ..
            } => *has_unfinished_uploads,
        }
    }

    fn forget(self) -> Command {
        match self {
            Self::Entry(entry) => Command::UpdateRemoteSegment(RemoteLogSegmentMetadata {
                state: RemoteLogSegmentState::DeleteSegmentFinished,
                ..*entry
            }),
            Self::Topic { id, .. } => Command::TopicPurged(id),
            Self::Bundle(bundle) => BundleCommand::Forget(bundle.id).into(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Times {
    first_seen: MonotonicMs,
    /// When the last attempt was chosen.
    chosen: MonotonicMs,
    due: MonotonicMs,
    /// The store has not confirmed the last attempt.
    has_failed: bool,
}

/// The broker that deletes a partition's garbage; `None` stands for the deleted topics. Below level 3 the first active broker may
/// run a release that deletes only in the partitions that it leads, so each leader deletes in its own.
pub fn collecting_broker(
    image: &ClusterImage,
    partition: Option<TopicIdPartition>,
) -> Option<BrokerId> {
    let by_leader = partition.filter(|_| image.feature_level(STRANDLINE_VERSION) < LEVEL_3);
    let leader = by_leader.and_then(|partition| image.partition(partition)?.leader);
    leader.or_else(|| image.first_active_broker())
}

#[derive(Debug, Default)]
pub struct Collector {
    times: BTreeMap<Key, Times>,
    parquet_retention_ms: i64,
}

impl Collector {
    /// A Parquet file that was readable stays for so long after this collector has first seen it
    /// released, because a query may have found it in a table.
    #[doc(hidden)]
    pub fn keep_parquet_files_for(&mut self, ms: i64) {
        self.parquet_retention_ms = ms;
    }

    /// The garbage to delete now, at most `limit`, beginning with the longest overdue. An image of any age will do, because
    /// nothing that was released becomes readable again. `is_own` takes the argument of [`collecting_broker`].
    pub fn choose(
        &mut self,
        image: &ClusterImage,
        now: MonotonicMs,
        limit: usize,
        is_own: impl Fn(Option<TopicIdPartition>) -> bool,
    ) -> Vec<Garbage> {
        let pins = Pins::of(image);
        let logs = image.remote_logs();
        let logs = logs.filter(|(partition, _)| {
            image.topic_by_id(partition.topic_id).is_some() && is_own(Some(**partition))
        });
        // A released page still names segments. Its leader gives them entries of their own first.
        let entries = logs.flat_map(|(_, log)| log.segments()).filter(|entry| {
            entry.state == RemoteLogSegmentState::DeleteSegmentStarted
                && entry.page().is_none()
                && !pins.holds_entry(entry)
        });
        let entries = entries.map(|entry| (Key::Entry(entry.id), Some(entry)));
        let topics = image
            .purging()
            .filter(|(id, _)| is_own(None) && !pins.holds_topic(**id));
        let topics = topics.map(|(id, _)| {
            (
                Key::Topic {
                    id: *id,
                    is_borrowed: pins.is_borrowed(*id),
                },
                None,
            )
        });
        let bundles = image.bundles().filter(|bundle| {
            bundle.is_garbage() && is_own(None) && !image.recovery().pauses_retention()
        });
        let before = std::mem::take(&mut self.times);
        let mut due = Vec::new();
        for (key, entry) in entries
            .chain(topics)
            .chain(bundles.map(|bundle| (Key::Bundle(bundle.id), None)))
        {
            let times = before.get(&key).copied().unwrap_or(Times {
                first_seen: now,
                chosen: now,
                due: now,
                has_failed: false,
            });
            self.times.insert(key, times);
            let is_kept = entry.is_some_and(|entry| {
                entry.id.format().is_parquet()
                    && !is_unfinished(entry)
                    && now.ms_since(times.first_seen) < self.parquet_retention_ms
            });
            if times.due <= now && !is_kept {
                due.push((times.due, key, entry));
            }
        }
        due.sort_by_key(|(at, ..)| *at);
        due.truncate(limit);
        let chosen = due.into_iter().filter_map(|(_, key, entry)| {
            let times = self.times.get_mut(&key)?;
            times.chosen = now;
            times.has_failed = true;
            self.pause(key, now, MAX_RETRY_PAUSE_MS);
            match key {
                Key::Bundle(id) => image.bundle(id).cloned().map(Garbage::Bundle),
                Key::Entry(_) => Some(Garbage::Entry(Box::new(without_borrowed(&pins, entry?)))),
                Key::Topic { id, is_borrowed } => Some(Garbage::Topic {
                    id,
                    has_unfinished_uploads: has_unfinished_uploads(image, id),
                    is_borrowed,
                }),
            }
        });
        chosen.collect()
    }

    /// Notes that the store has deleted chosen garbage; returns the command that makes the quorum forget it, if it is time.
    /// Garbage that is neither reported here nor forgotten is chosen again after a pause.
    pub fn deleted(&mut self, garbage: Garbage, now: MonotonicMs) -> Option<Command> {
        let key = garbage.key();
        self.times.get_mut(&key)?.has_failed = false;
        if let Key::Topic {
            is_borrowed: true, ..
        } = key
        {
            self.pause(key, now, MAX_BORROWED_PAUSE_MS);
            return None;
        }
        let times = self.times.get(&key)?;
        if garbage.may_be_written() && times.chosen.ms_since(times.first_seen) < LINGER_MS {
            self.pause(key, now, MAX_LINGER_PAUSE_MS);
            return None;
        }
        Some(garbage.forget())
    }

    /// Whether chosen garbage was not reported as deleted, and waits for another attempt.
    pub fn has_failures(&self) -> bool {
        self.times.values().any(|times| times.has_failed)
    }

    /// The pause grows with the age of the garbage.
    fn pause(&mut self, key: Key, now: MonotonicMs, longest_ms: i64) {
        if let Some(times) = self.times.get_mut(&key) {
            let age = now.ms_since(times.first_seen);
            times.due = now.plus_ms((age / 2).max(MIN_PAUSE_MS).min(longest_ms));
        }
    }
}

fn without_borrowed(pins: &Pins<'_>, entry: &RemoteLogSegmentMetadata) -> RemoteLogSegmentMetadata {
    let mut own = entry.clone();
    for object in entry.objects() {
        if object.is_bundle() || pins.is_of_source(entry.partition.topic_id, &object) {
            own.forget_object(&object);
        }
    }
    own
}

fn has_unfinished_uploads(image: &ClusterImage, id: TopicId) -> bool {
    let mut entries = image
        .remote_states_of(id)
        .flat_map(|(_, log)| log.segments());
    entries.any(is_unfinished)
}
