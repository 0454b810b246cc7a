//! A broker registers a new incarnation: what the one before led or kept in sync goes to others, and what its log
//! directories have lost is noted.
//!
//! A broker tells which replicas it has found. A log directory that is not there any more takes with it what lay in it, and
//! nothing else. Where no directory is new, the missing one may come back: replicas that somebody relies on wait for it,
//! offline. Where a directory is new, it has replaced the missing one, and what lay there is lost.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerEpoch, BrokerId, TopicIdPartition};
use uuid::Uuid;

use super::balancing::admit_registration;
use super::partitions::{Loss, PartitionChange, TopicRules};
use super::{ControllerContext, Refusal};
use crate::features::founding_levels;
use crate::image::{BrokerImage, ClusterImage, PartitionImage};
use crate::record::{ConfigResource, Listener, MetadataRecord};

/// Among a registration's `log_dirs`, says that they are a copy from before the broker's last incarnation. No directory
/// has this id.
#[doc(hidden)]
pub const OUTDATED_DIRECTORIES: Uuid = Uuid::max();

/// A broker's new incarnation.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Registration {
    #[n(0)]
    pub id: BrokerId,
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
    #[n(2)]
    pub rack: Option<String>,
    #[n(3)]
    pub listeners: Vec<Listener>,
    #[cbor(n(4), with = "strandline_types::cbor::uuids")]
    pub log_dirs: Vec<Uuid>,
    /// Made by the first broker where the cluster has none.
    #[n(5)]
    pub cluster_id: String,
    /// The process before this one stopped in order: nothing that was written can be missing.
    #[n(6)]
    pub clean_start: bool,
    /// The broker's properties set `log.flush.interval.messages` above 1. The controller's own
    /// properties may differ. `None` from older releases.
    #[n(7)]
    pub defers_flushes: Option<bool>,
}

/// A replica in the log directories of a broker that starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct FoundReplica {
    #[n(0)]
    pub partition: TopicIdPartition,
    /// Something was appended to it, or may have been.
    #[n(1)]
    pub has_records: bool,
}

/// The fate of a replica since its broker registered before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The replica is where it was, or nothing tells otherwise.
    Here,
    /// Its log directory is not there and may come back.
    Away,
    /// Its log directory was replaced by a new one, or by an outdated copy.
    Lost,
}

/// The log directories of a broker, compared with those of its incarnation before.
#[derive(Clone, Copy, Debug)]
struct Directories {
    any_missing: bool,
    any_new: bool,
}

fn fate(directories: Directories, is_found: bool, somebody_relies_on_it: bool) -> Fate {
    match directories {
        _ if is_found => Fate::Here,
        Directories {
            any_missing: false, ..
        } => Fate::Here,
        Directories { any_new: true, .. } => Fate::Lost,
        _ if somebody_relies_on_it => Fate::Away,
        _ => Fate::Here,
    }
}

/// Registers an incarnation, fenced. Other replicas take over the partitions that the previous incarnation led, and its
/// places in the ISR. Where no other replica is in sync, the broker stays eligible, unless its disks may have lost
/// records that it vouched for.
pub(super) fn register(
    image: &ClusterImage,
    context: &ControllerContext,
    new: Registration,
    found: &[FoundReplica],
) -> Result<Vec<MetadataRecord>, Refusal> {
    let mut records = Vec::new();
    match &image.cluster_id {
        None => {
            records.push(MetadataRecord::ClusterId(new.cluster_id.clone()));
            records.extend(founding_levels());
            records.extend(context.first_records.iter().cloned());
        }
        Some(known) if *known != new.cluster_id => {
            return Err(Refusal::InconsistentClusterId(known.clone()));
        }
        Some(_) => {}
    }
    records.extend(admit_registration(image, &new)?);
    let mut log_dirs = new.log_dirs.clone();
    log_dirs.retain(|id| *id != OUTDATED_DIRECTORIES);
    if let Some(before) = image.brokers.get(&new.id) {
        if before.incarnation == new.incarnation {
            return Ok(records);
        }
        let missing: Vec<Uuid> = before
            .log_dirs
            .iter()
            .filter(|d| !new.log_dirs.contains(d) && **d != OUTDATED_DIRECTORIES)
            .copied()
            .collect();
        let directories = Directories {
            any_missing: !missing.is_empty(),
            any_new: log_dirs.iter().any(|d| !before.log_dirs.contains(d)),
        };
        let (changes, any_away) = begin_again(image, context, &new, found, directories);
        records.extend(changes);
        if any_away {
            // Until they are replaced, the directories are missed at every start.
            log_dirs.extend(missing);
        }
    }
    records.push(MetadataRecord::Broker(BrokerImage {
        id: new.id,
        incarnation: new.incarnation,
        // The index that this entry will have, or one just below: it only has to grow with every registration.
        epoch: BrokerEpoch(image.applied_index as i64 + 1),
        rack: new.rack,
        listeners: new.listeners,
        log_dirs,
        fenced: true,
        in_controlled_shutdown: false,
    }));
    Ok(records)
}

/// Whether the broker's properties defer the flushes of a topic, and no dynamic value overrides them.
fn defers_flushes(image: &ClusterImage, broker: &Registration, topic: &str) -> bool {
    let is_set = |id| {
        let dynamic = image.configs(&ConfigResource::Broker(id));
        dynamic.contains_key("log.flush.interval.messages")
    };
    broker.defers_flushes == Some(true)
        && !image.topic_configs(topic).contains_key("flush.messages")
        && !is_set(None)
        && !is_set(Some(broker.id))
}

/// Changes every replica of the broker; returns whether any waits for its directory.
fn begin_again(
    image: &ClusterImage,
    context: &ControllerContext,
    new: &Registration,
    found: &[FoundReplica],
    directories: Directories,
) -> (Vec<MetadataRecord>, bool) {
    let found: BTreeMap<TopicIdPartition, bool> =
        found.iter().map(|f| (f.partition, f.has_records)).collect();
    let id = new.id;
    let is_outdated = new.log_dirs.contains(&OUTDATED_DIRECTORIES);
    let is_active = |other| other != id && image.is_active(other);
    let mut records = Vec::new();
    let mut any_away = false;
    for topic in image.topics() {
        let mut rules = None;
        let own = topic.partitions.iter();
        for (number, partition) in own.filter(|(_, p)| p.replicas.contains(&id)) {
            let rules = *rules.get_or_insert_with(|| TopicRules::of(image, context, topic));
            let tp = TopicIdPartition {
                topic_id: topic.id,
                partition: *number,
            };
            let has_records = found.get(&tp).copied();
            let fate = match fate(directories, has_records.is_some(), relies_on(partition, id)) {
                // As a leader, the copy would make the other replicas truncate their newer records.
                Fate::Here if is_outdated && partition.replicas.len() > 1 => Fate::Lost,
                fate => fate,
            };
            let lost = image.lost_replicas(tp);
            let mut change = PartitionChange::of(image, tp, partition, rules, &is_active);
            change.state.offline_replicas.retain(|r| *r != id);
            match fate {
                Fate::Lost => change.forget(id, Loss::Everything),
                Fate::Away => {
                    any_away = true;
                    change.state.offline_replicas.push(id);
                    change.leave_isr(id);
                }
                Fate::Here if has_records == Some(true) && is_all_there_is(partition, id) => {
                    change.state.eligible_leader_replicas.push(id);
                }
                Fate::Here
                    if is_outdated
                        || !new.clean_start
                            && (!rules.flushed || defers_flushes(image, new, &topic.name)) =>
                {
                    change.forget(id, Loss::Unflushed);
                }
                Fate::Here => change.leave_isr(id),
            }
            records.extend(change.finish_as_record(topic, *number));
            if fate == Fate::Lost && !lost.contains(&id) {
                let mut replicas = lost.to_vec();
                // An unclean election prefers the first, and an outdated copy has some records.
                let has_some = has_records == Some(true);
                replicas.insert(if has_some { 0 } else { replicas.len() }, id);
                records.push(MetadataRecord::LostReplicas {
                    partition: tp,
                    replicas,
                });
            }
        }
    }
    (records, any_away)
}

/// Whether the partition may need what this replica has: a replica that is neither in sync nor eligible can be made anew.
fn relies_on(partition: &PartitionImage, id: BrokerId) -> bool {
    partition.isr.contains(&id)
        || partition.eligible_leader_replicas.contains(&id)
        || partition.last_known_leader == Some(id)
        || partition.offline_replicas.contains(&id)
}

/// The only replica was given up, and here it is with its records: its directory has come back.
fn is_all_there_is(partition: &PartitionImage, id: BrokerId) -> bool {
    partition.replicas == [id]
        && partition.leader.is_none()
        && partition.isr.is_empty()
        && partition.eligible_leader_replicas.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lay_in_a_missing_directory_is_away_or_lost() {
        let directories = |any_missing, any_new| Directories {
            any_missing,
            any_new,
        };
        for relied_on in [false, true] {
            for any_missing in [false, true] {
                for any_new in [false, true] {
                    let found = fate(directories(any_missing, any_new), true, relied_on);
                    assert_eq!(found, Fate::Here);
                }
            }
            assert_eq!(
                fate(directories(false, false), false, relied_on),
                Fate::Here
            );
            assert_eq!(fate(directories(false, true), false, relied_on), Fate::Here);
            assert_eq!(fate(directories(true, true), false, relied_on), Fate::Lost);
        }
        assert_eq!(fate(directories(true, false), false, true), Fate::Away);
        assert_eq!(fate(directories(true, false), false, false), Fate::Here);
    }
}
