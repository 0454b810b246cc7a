//! Partition directories: found at start, claimed by the first image, chosen for new replicas, set
//! aside.
//!
//! Crash consistency: [`claim_assigned`] decides for all directories of a name before any of them
//! is opened. Renames come first and are durable before anything is created or opened; a crash
//! between two of them leaves a state from which the next start decides the same again. A directory
//! whose rename failed keeps its name, and no other is created under it.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use strandline_log::{LogDir, PartitionDirectory};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::{BrokerConfig, TopicConfig};
use strandline_metadata::cordon::is_cordoned;
use strandline_node::runtime::clock::now_ms;
use strandline_replication::directories::{
    Action, FoundDirectory, Membership, Outcome, Stage, claim_assigned,
};
use strandline_types::{BrokerId, Offset, TopicId, TopicIdPartition, TopicPartition};

use super::failed::FailedReplica;
use super::membership::membership;
use super::table::PartitionManager;

/// A directory in the log directory at this index.
pub(super) struct Located {
    pub log_dir: usize,
    pub directory: PartitionDirectory,
}

/// The directories found in the log directories at start, by partition name.
pub(super) type Unclaimed = BTreeMap<TopicPartition, Vec<Located>>;

/// The directories that the first image has claimed.
#[derive(Default)]
pub(super) struct Claimed {
    /// Directories that are opened, with the index of their log directory.
    pub to_open: HashMap<TopicIdPartition, (usize, PathBuf)>,
    /// Log directories to which the last stop interrupted a move.
    pub moves: HashMap<TopicIdPartition, usize>,
    /// The checkpointed high watermarks of names that have no directory. They count for the first
    /// image only.
    pub missing: HashMap<TopicPartition, Offset>,
}

impl Located {
    fn facts(&self) -> FoundDirectory {
        let directory = &self.directory;
        FoundDirectory {
            topic_id: directory.topic_id.clone().ok(),
            stage: if directory.is_future {
                Stage::Future
            } else if directory.replaces_another {
                Stage::Moved
            } else {
                Stage::Current
            },
            has_records: directory.has_records,
        }
    }
}

/// The topic id that the metadata has for a name, if this broker has a replica of it.
fn wanted_id(image: &ClusterImage, tp: &TopicPartition, own: BrokerId) -> Option<TopicId> {
    let topic = image.topic(&tp.topic)?;
    let partition = topic.partitions.get(&tp.partition)?;
    partition.replicas.contains(&own).then_some(topic.id)
}

fn set_aside(found: &Located) -> std::io::Result<()> {
    let path = LogDir::quarantine(&found.directory.path, now_ms())?;
    let belongs_to = match &found.directory.topic_id {
        Ok(id) => id.to_string(),
        Err(reason) => reason.clone(),
    };
    tracing::warn!(path = %path.display(), topic_id = belongs_to, "no replica of this broker has this directory, or it may be from an earlier assignment; it is set aside");
    Ok(())
}

impl PartitionManager {
    /// Decides about every directory that was found at start, and renames those that are not to be
    /// opened. Only the first image finds any. Blocks.
    pub(super) fn claim_found(&self, image: &ClusterImage, broker: &BrokerConfig) {
        let unclaimed = std::mem::take(&mut *self.unclaimed.lock());
        if unclaimed.is_empty() {
            return;
        }
        let mut moved = Vec::new();
        for (tp, located) in unclaimed {
            let wanted = wanted_id(image, &tp, self.node_id);
            let membership = self.membership_at_start(&tp, image, broker);
            moved.extend(self.claim_name(&tp, &located, wanted, membership));
        }
        if let Err(error) = self.sync_names(|_| true) {
            tracing::error!(%error, "renames of partition directories may not be durable");
            return;
        }
        // The directories that these replaced are gone by now.
        for path in moved {
            if let Err(error) = LogDir::replaced(&path) {
                tracing::warn!(path = %path.display(), %error, "the marker of a finished move could not be removed");
            }
        }
    }

    fn membership_at_start(
        &self,
        tp: &TopicPartition,
        image: &ClusterImage,
        broker: &BrokerConfig,
    ) -> Membership {
        let topic = image.topic(&tp.topic);
        let Some(state) = topic.and_then(|topic| topic.partitions.get(&tp.partition)) else {
            return Membership::Established;
        };
        membership(self.node_id, state, || {
            let config = TopicConfig::resolve(image.topic_configs(&tp.topic), broker);
            let was_compacted = self.checkpoints.iter().any(|c| c.cleaned.contains_key(tp));
            config.cleanup_policy.compact || was_compacted
        })
    }

    /// Claims the directories of one name; returns those of finished moves.
    fn claim_name(
        &self,
        tp: &TopicPartition,
        located: &[Located],
        wanted: Option<TopicId>,
        membership: Membership,
    ) -> Vec<PathBuf> {
        let facts = located.iter().map(|found| {
            let is_needed = matches!(membership, Membership::AddedAt(_));
            let assignment_epoch = is_needed.then(|| found.directory.assignment_epoch());
            (found.facts(), assignment_epoch.flatten())
        });
        let (outcome, actions) = claim_assigned(&facts.collect::<Vec<_>>(), wanted, membership);
        let id = wanted.map(|topic_id| TopicIdPartition {
            topic_id,
            partition: tp.partition,
        });
        let mut claimed = self.claimed.lock();
        let (mut moved, mut left) = (Vec::new(), Vec::new());
        for (found, action) in located.iter().zip(actions) {
            let (path, log_dir) = (&found.directory.path, found.log_dir);
            let renamed = match action {
                Action::SetAside => set_aside(found),
                Action::Remove => {
                    LogDir::retire(path).map(|retired| self.unlinker.push(log_dir, retired))
                }
                Action::Open => {
                    if let Some(id) = id {
                        claimed.to_open.insert(id, (log_dir, path.clone()));
                    }
                    if found.directory.replaces_another {
                        moved.push(path.clone());
                    }
                    Ok(())
                }
                Action::Move => {
                    if let Some(id) = id {
                        claimed.moves.insert(id, log_dir);
                    }
                    Ok(())
                }
                Action::Leave => {
                    left.push((log_dir, path.clone()));
                    Ok(())
                }
            };
            if let Err(error) = renamed {
                tracing::error!(path = %path.display(), %error, "an unused directory could not be renamed");
                left.push((log_dir, path.clone()));
            }
        }
        let Some(id) = id else { return Vec::new() };
        let reason = match outcome {
            Outcome::Offline(reason) => format!("{reason}"),
            Outcome::Create if !left.is_empty() => {
                "a directory of another topic has its name".to_owned()
            }
            _ if !left.is_empty() => return Vec::new(),
            _ => return moved,
        };
        let unreadable = located
            .iter()
            .find_map(|l| l.directory.topic_id.as_ref().err());
        let directories: Vec<_> = left.iter().map(|(_, path)| path.display()).collect();
        tracing::error!(partition = %tp, %reason, unreadable, ?directories, "the replica is offline; nothing in its directories is changed");
        self.fail(
            id,
            FailedReplica {
                topic_partition: tp.clone(),
                directories: left,
            },
        );
        Vec::new()
    }

    /// Directories take turns; a failed one gets nothing new, and a hung, cordoned, full or slow
    /// one only as the last resort.
    pub(super) fn next_directory(&self, broker: &BrokerConfig) -> usize {
        let ranked: Vec<_> = self
            .log_dirs
            .usable()
            .map(|(index, dir)| {
                (
                    (
                        self.log_dirs.health.disks.is_hung(index),
                        is_cordoned(broker, &dir.path),
                        self.log_dirs.health.is_full(index),
                        self.log_dirs.health.disks.of(index),
                    ),
                    index,
                )
            })
            .collect();
        let best = ranked.iter().map(|(rank, _)| *rank).min();
        let chosen: Vec<usize> = ranked
            .iter()
            .filter(|(rank, _)| Some(*rank) == best)
            .map(|(_, index)| *index)
            .collect();
        let turn = self.next_directory.fetch_add(1, Ordering::Relaxed);
        let at = turn.checked_rem(chosen.len()).unwrap_or(0);
        chosen.get(at).copied().unwrap_or(0)
    }

    /// Where a replica that is not here yet is to be.
    pub fn prefer_log_dir(&self, tp: TopicPartition, index: usize) {
        self.preferred.lock().insert(tp, index);
    }

    /// Removes directories that were set aside longer ago than `age_ms`, except the logs of unsaved
    /// topics. Blocks.
    pub(crate) fn remove_strays_in(&self, dir: &LogDir, age_ms: i64) {
        let until_ms = now_ms().saturating_sub(age_ms);
        // An operator may have linked the same target under a partition's name again.
        let is_in_use = |path: &Path| {
            let mut dirs = self.log_dirs.usable();
            path.is_symlink() && dirs.any(|(_, dir)| dir.uses_target_of(path).unwrap_or(true))
        };
        let is_needed = |path: &Path| self.may_be_unsaved(path) || is_in_use(path);
        match dir.remove_strays_except(until_ms, is_needed) {
            Ok(removed) => {
                for path in removed {
                    tracing::info!(path = %path.display(), "a directory that was set aside is removed");
                }
            }
            Err(error) => {
                self.log_dirs.health.report_io(&dir.path, &error);
                tracing::warn!(directory = %dir.path.display(), %error, "directories that were set aside could not be removed");
            }
        }
    }
}
