//! The cluster as the applied records make it. Cheap to clone: the large parts are shared and copied on change.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use strandline_types::{
    BrokerId, LeaderEpoch, ObjectName, PartitionId, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TopicId, TopicIdPartition,
};

use crate::SegmentBundle;
use crate::balancing::BalancingImage;
pub(crate) use crate::broker_image::BrokerImage;
use crate::config::TIER_KEY;
pub use crate::partition_image::PartitionImage;
use crate::prefix_image::PrefixImage;
use crate::quota::{QuotaRate, Quotas};
use crate::record::{ConfigResource, MetadataRecord};
use crate::recovery::RecoveryImage;
pub use crate::remote_log_image::{RemoteLogImage, TieringState};
use crate::restored::UnplacedTopics;
use crate::security::SecurityImage;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: Arc<str>,
    pub partitions: BTreeMap<PartitionId, Arc<PartitionImage>>,
}

impl TopicImage {
    /// The most replicas that a partition has once its reassignment has ended.
    pub fn replication_factor(&self) -> usize {
        self.partitions
            .values()
            .map(|state| state.target_replicas().len())
            .max()
            .unwrap_or(1)
    }

    fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let partitions = self.partitions.iter();
        let partitions = partitions.map(|(number, state)| MetadataRecord::Partition {
            topic_id: self.id,
            partition: *number,
            state: PartitionImage::clone(state),
        });
        let topic = MetadataRecord::Topic {
            id: self.id,
            name: self.name.to_string(),
        };
        [topic].into_iter().chain(partitions)
    }
}

/// The topics that name each object which several segments name, and how often they do. Any other object belongs to the one segment
/// that names it.
pub type SharedObjects = BTreeMap<ObjectName, BTreeMap<TopicId, u32>>;

/// A replica that is in sync has everything again, and one that was taken away has nothing to lose.
fn forget_lost(
    lost: &mut Arc<BTreeMap<TopicIdPartition, Vec<BrokerId>>>,
    partition: TopicIdPartition,
    state: &PartitionImage,
) {
    if !lost.contains_key(&partition) {
        return;
    }
    let lost = Arc::make_mut(lost);
    if let Some(replicas) = lost.get_mut(&partition) {
        replicas.retain(|r| state.replicas.contains(r) && !state.isr.contains(r));
        if replicas.is_empty() {
            lost.remove(&partition);
        }
    }
}

/// All metadata of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterImage {
    pub cluster_id: Option<String>,
    pub brokers: BTreeMap<BrokerId, BrokerImage>,
    pub(crate) topics: OrdMap<Arc<str>, Arc<TopicImage>>,
    topic_names: OrdMap<TopicId, Arc<str>>,
    pub(crate) configs: OrdMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    pub(crate) remote: OrdMap<TopicIdPartition, Arc<RemoteLogImage>>,
    pub(crate) recovery: Arc<RecoveryImage>,
    balancing: Arc<BalancingImage>,
    pub(crate) cordoned: std::collections::BTreeSet<BrokerId>,
    pub(crate) stop_leases: std::collections::BTreeMap<BrokerId, crate::StopLease>,
    pub(crate) links: crate::link::LinkImage,
    shared_objects: Arc<SharedObjects>,
    pub(crate) bundles: OrdMap<RemoteLogSegmentId, SegmentBundle>,
    pub(crate) prefixes: PrefixImage,
    unplaced: Option<Arc<UnplacedTopics>>,
    /// Deleted topics whose remote data is still to be purged.
    purging: Arc<BTreeMap<TopicId, Arc<str>>>,
    /// The voters of the quorum and the other members, once `controller.quorum.voters` is no longer the last word.
    pub voters: BTreeMap<BrokerId, bool>,
    quotas: Arc<Quotas>,
    pub security: Arc<SecurityImage>,
    /// Finalised levels of features; a feature that is not there is off.
    features: BTreeMap<String, i16>,
    /// Replicas that lost everything and have not been in sync since.
    lost: Arc<BTreeMap<TopicIdPartition, Vec<BrokerId>>>,
    pub(crate) diverging_elections: OrdMap<TopicIdPartition, LeaderEpoch>,
    pub next_producer_id: i64,
    /// Index of the last applied entry of the quorum's log.
    pub applied_index: u64,
    /// Index of the last entry that changed something.
    pub changed_index: u64,
}

static NO_CONFIGS: BTreeMap<String, String> = BTreeMap::new();

impl ClusterImage {
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topic(self.topic_names.get(&id)?)
    }

    pub fn partition(&self, tp: TopicIdPartition) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(tp.topic_id)?.partitions.get(&tp.partition)
    }

    /// The partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionImage)> {
        self.topics().flat_map(|topic| {
            let topic_id = topic.id;
            let id = move |partition| TopicIdPartition {
                topic_id,
                partition,
            };
            let partitions = topic.partitions.iter();
            partitions.map(move |(number, state)| (id(*number), &**state))
        })
    }

    pub fn balancing(&self) -> &BalancingImage {
        &self.balancing
    }

    /// Brokers that clients may be sent to.
    pub fn live_brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values().filter(|b| !b.fenced)
    }

    /// The broker that does the work of the whole cluster: the first one that is neither fenced nor stopping.
    pub fn first_active_broker(&self) -> Option<BrokerId> {
        let mut brokers = self.brokers.values();
        Some(brokers.find(|broker| broker.is_active())?.id)
    }

    pub fn is_active(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(BrokerImage::is_active)
    }

    pub fn configs(&self, resource: &ConfigResource) -> &BTreeMap<String, String> {
        self.configs
            .get(resource)
            .map_or(&NO_CONFIGS, |entries| entries)
    }

    pub fn config_resources(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// Finalised levels by feature, without those that are off.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        let all = self.features.iter();
        all.map(|(name, level)| (name.as_str(), *level))
    }

    /// The finalised level of a feature; 0: off.
    pub fn feature_level(&self, feature: &str) -> i16 {
        self.features.get(feature).copied().unwrap_or_default()
    }

    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// Overrides of a topic.
    pub fn topic_configs(&self, name: &str) -> &BTreeMap<String, String> {
        self.configs(&ConfigResource::Topic(name.to_owned()))
    }

    /// Whether a topic has `remote.storage.enable`.
    pub fn is_tiered(&self, topic: TopicId) -> bool {
        let name = self.topic_names.get(&topic);
        let value = name.and_then(|name| self.topic_configs(name).get(TIER_KEY));
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    pub fn shared_objects(&self) -> &SharedObjects {
        &self.shared_objects
    }

    /// Replicas of a partition that lost everything and have not been in sync since.
    pub fn lost_replicas(&self, partition: TopicIdPartition) -> &[BrokerId] {
        self.lost.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Whether a topic that exists names an object which several segments may name.
    pub fn is_shared(&self, object: &ObjectName) -> bool {
        let topics = self.shared_objects.get(object).into_iter().flatten();
        topics
            .into_iter()
            .any(|(id, _)| self.topic_names.contains_key(id))
    }

    /// Objects that nothing needs once a deleted topic is gone, wherever they lie. Objects that its own copies wrote are among them only
    /// where several segments have named them.
    pub fn left_by(&self, topic: TopicId) -> Vec<ObjectName> {
        let shared = self.shared_objects.iter();
        let shared = shared.filter(|(_, topics)| topics.contains_key(&topic));
        let logs = self.remote_states_of(topic);
        let entries = logs.flat_map(|(_, log)| log.segments());
        // An entry that was to be deleted is the last that names its objects.
        let dying = entries.filter(|s| s.state == RemoteLogSegmentState::DeleteSegmentStarted);
        let dying = dying.flat_map(RemoteLogSegmentMetadata::objects);
        let objects = shared.map(|(object, _)| object.clone()).chain(dying);
        objects
            .filter(|object| !self.is_shared(object) && !object.is_bundle())
            .collect()
    }

    pub fn purging(&self) -> impl Iterator<Item = (&TopicId, &Arc<str>)> {
        self.purging.iter()
    }

    /// The topics of a restore that wait for their brokers.
    pub fn unplaced_topics(&self) -> Option<&UnplacedTopics> {
        self.unplaced.as_deref()
    }

    pub fn partition_count(&self) -> usize {
        self.topics.values().map(|t| t.partitions.len()).sum()
    }

    /// The part of [`Self::all_records`] up to level 3, with `segments` for the remote segments and their bundles.
    pub(crate) fn base_records(
        &self,
        segments: impl Iterator<Item = MetadataRecord>,
    ) -> impl Iterator<Item = MetadataRecord> {
        let cluster_id = self.cluster_id.clone().map(MetadataRecord::ClusterId);
        let features = self.features.iter();
        let features = features.map(|(name, level)| MetadataRecord::FeatureLevel {
            name: name.clone(),
            level: *level,
        });
        let brokers = self.brokers.values().cloned().map(MetadataRecord::Broker);
        let voters = self.voters.iter();
        let voters = voters.map(|(id, votes)| MetadataRecord::Voter {
            node_id: *id,
            votes: *votes,
        });
        let configs = self.configs.iter().flat_map(|(resource, entries)| {
            let set = |(key, value): (&String, &String)| MetadataRecord::Config {
                resource: resource.clone(),
                key: key.clone(),
                value: Some(value.clone()),
            };
            entries.iter().map(set)
        });
        let quotas = self.quotas.iter().flat_map(|(entity, rates)| {
            let set = |(key, rate): (&String, &QuotaRate)| MetadataRecord::Quota {
                entity: entity.clone(),
                key: key.clone(),
                rate: Some(*rate),
            };
            rates.iter().map(set)
        });
        let unclean_elections = self.remote.iter().filter_map(|(partition, log)| {
            Some(MetadataRecord::UncleanElection {
                partition: *partition,
                leader_epoch: log.unclean_election()?,
            })
        });
        let tiering = self.remote.iter().filter_map(|(partition, log)| {
            Some(MetadataRecord::Tiering {
                partition: *partition,
                state: log.tiering()?,
            })
        });
        let shared = self.shared_objects.iter().flat_map(|(object, topics)| {
            let named = |(topic_id, names): (&TopicId, &u32)| MetadataRecord::SharedObject {
                object: object.clone(),
                topic_id: *topic_id,
                names: *names,
            };
            topics.iter().map(named)
        });
        let lost = self.lost.iter();
        let lost = lost.map(|(partition, replicas)| MetadataRecord::LostReplicas {
            partition: *partition,
            replicas: replicas.clone(),
        });
        let deleted = self.purging.iter();
        let deleted = deleted.map(|(id, name)| MetadataRecord::DeletedTopic {
            id: *id,
            name: name.to_string(),
        });
        let unplaced = self.unplaced_topics().cloned().map(Some);
        let next_producer_id = MetadataRecord::NextProducerId(self.next_producer_id);
        (cluster_id.into_iter())
            .chain(features)
            .chain(brokers)
            .chain(voters)
            .chain(self.topics.values().flat_map(|topic| topic.records()))
            .chain(configs)
            .chain(quotas)
            .chain(self.security.records())
            .chain(segments)
            .chain(unclean_elections)
            .chain(tiering)
            .chain(shared)
            .chain(lost)
            .chain(self.prefixes.records())
            .chain(deleted)
            .chain(unplaced.map(MetadataRecord::UnplacedTopics))
            .chain(self.recovery_records())
            .chain(self.balancing.records().map(MetadataRecord::Balancing))
            .chain([next_producer_id])
    }

    /// Applies one committed record. Records that no longer fit (their topic is gone) change nothing.
    pub fn apply(&mut self, record: MetadataRecord) {
        match record {
            MetadataRecord::ClusterId(id) => self.cluster_id = Some(id),
            MetadataRecord::Broker(broker) => {
                self.brokers.insert(broker.id, broker);
            }
            MetadataRecord::UnregisterBroker(id) => {
                self.brokers.remove(&id);
                self.cordoned.remove(&id);
            }
            MetadataRecord::Topic { id, name } => {
                let name: Arc<str> = name.into();
                let topic = TopicImage {
                    id,
                    name: name.clone(),
                    partitions: BTreeMap::new(),
                };
                self.topic_names.insert(id, name.clone());
                self.topics.insert(name, Arc::new(topic));
            }
            MetadataRecord::Partition {
                topic_id,
                partition,
                state,
            } => {
                let id = TopicIdPartition {
                    topic_id,
                    partition,
                };
                self.note_election(id, &state);
                if let Some(name) = self.topic_names.get(&topic_id)
                    && let Some(topic) = self.topics.get_mut(name)
                {
                    let partitions = &mut Arc::make_mut(topic).partitions;
                    forget_lost(&mut self.lost, id, &state);
                    partitions.insert(partition, Arc::new(state));
                }
            }
            MetadataRecord::RemoveTopic { id } => self.remove_topic(id),
            MetadataRecord::TopicPurged { id } => {
                Arc::make_mut(&mut self.purging).remove(&id);
                Arc::make_mut(&mut self.recovery).note_purge(id);
                self.remove_remote_logs(id);
                if !self.shared_objects.is_empty() {
                    Arc::make_mut(&mut self.shared_objects).retain(|_, topics| {
                        topics.remove(&id);
                        !topics.is_empty()
                    });
                }
            }
            MetadataRecord::SharedObject {
                object,
                topic_id,
                names,
            } => {
                let shared = Arc::make_mut(&mut self.shared_objects);
                let topics = shared.entry(object.clone()).or_default();
                match names {
                    0 => topics.remove(&topic_id),
                    names => topics.insert(topic_id, names),
                };
                if topics.is_empty() {
                    shared.remove(&object);
                }
            }
            MetadataRecord::Config {
                resource,
                key,
                value,
            } => self.set_config(resource, key, value),
            MetadataRecord::NextProducerId(id) => self.next_producer_id = id,
            MetadataRecord::Quota { entity, key, rate } => {
                let quotas = Arc::make_mut(&mut self.quotas);
                let keys = quotas.entry(entity.clone()).or_default();
                match rate {
                    Some(rate) => keys.insert(key, rate),
                    None => keys.remove(&key),
                };
                if keys.is_empty() {
                    quotas.remove(&entity);
                }
            }
            record @ (MetadataRecord::AddAcl(_)
            | MetadataRecord::RemoveAcl(_)
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_)) => {
                Arc::make_mut(&mut self.security).apply(record);
            }
            MetadataRecord::FeatureLevel { name, level: 0 } => {
                self.features.remove(&name);
            }
            MetadataRecord::FeatureLevel { name, level } => {
                self.features.insert(name, level);
            }
            MetadataRecord::DeletedTopic { id, name } => {
                Arc::make_mut(&mut self.purging).insert(id, name.into());
            }
            MetadataRecord::Voter { node_id, votes } => {
                self.voters.insert(node_id, votes);
            }
            MetadataRecord::LostReplicas {
                partition,
                replicas,
            } => {
                if self.partition(partition).is_some() {
                    Arc::make_mut(&mut self.lost).insert(partition, replicas);
                }
            }
            MetadataRecord::PrefixHistory { store, history } => {
                self.prefixes.set_history(store, history);
            }
            MetadataRecord::UnplacedTopics(topics) => self.unplaced = topics.map(Arc::new),
            MetadataRecord::Recovery(record) => self.apply_recovery(*record),
            MetadataRecord::Balancing(record) => Arc::make_mut(&mut self.balancing).apply(record),
            MetadataRecord::Bundle(bundle) => {
                self.prefixes.note_upload(bundle.id);
                self.bundles.insert(bundle.id, bundle);
            }
            MetadataRecord::RemoveBundle(id) => {
                self.bundles.remove(&id);
            }
            MetadataRecord::NewestUpload(number) => self.prefixes.raise_newest_upload(number),
            MetadataRecord::RemoteSegment(segment) => {
                self.prefixes.note_upload(segment.id);
                let newest_point = self.recovery.newest_id();
                self.remote_mut(segment.partition)
                    .insert(&segment, newest_point);
            }
            MetadataRecord::UncleanElection {
                partition,
                leader_epoch,
            } => {
                if let Some(log) = self.remote.get_mut(&partition) {
                    Arc::make_mut(log).note_unclean_election(leader_epoch);
                } else {
                    // A restored partition exists only once it is placed.
                    self.diverging_elections.insert(partition, leader_epoch);
                }
            }
            MetadataRecord::Tiering { partition, state } => {
                self.remote_mut(partition).set_tiering(state);
            }
            MetadataRecord::ReleaseRemoteSegments { partition } => {
                if let Some(log) = self.remote.get_mut(&partition) {
                    Arc::make_mut(log).release_all(self.recovery.newest_id());
                }
            }
            MetadataRecord::RemoveRemoteSegment { partition, id } => {
                if let Some(log) = self.remote.get_mut(&partition) {
                    Arc::make_mut(log).remove(id);
                    if log.is_empty() && log.tiering().is_none() {
                        self.remote.remove(&partition);
                    }
                }
            }
        }
    }

    fn remove_topic(&mut self, id: TopicId) {
        self.before_deletion(id);
        let Some(name) = self.topic_names.remove(&id) else {
            return;
        };
        if let Some(topic) = self.topics.remove(&name) {
            for &partition in topic.partitions.keys() {
                self.diverging_elections.remove(&TopicIdPartition {
                    topic_id: id,
                    partition,
                });
            }
        }
        self.remove_from_links(id);
        if !self.lost.is_empty() {
            Arc::make_mut(&mut self.lost).retain(|tp, _| tp.topic_id != id);
        }
        self.configs
            .remove(&ConfigResource::Topic(name.to_string()));
        // Its segments stay known, unreadable through any topic, until their objects are gone.
        let has_objects = self.remote_states_of(id).any(|(_, log)| !log.is_empty());
        Arc::make_mut(&mut self.recovery).note_deletion(has_objects.then_some(id));
        if has_objects {
            Arc::make_mut(&mut self.purging).insert(id, name);
        } else {
            self.remove_remote_logs(id);
        }
    }

    fn set_config(&mut self, resource: ConfigResource, key: String, value: Option<String>) {
        let entries = Arc::make_mut(self.configs.entry(resource.clone()).or_default());
        match value {
            Some(value) => {
                entries.insert(key, value);
            }
            None => {
                entries.remove(&key);
            }
        }
        if entries.is_empty() {
            self.configs.remove(&resource);
        }
    }

    /// Whether a change of a remote segment may be committed, and why not otherwise.
    pub(crate) fn check_remote_segment(
        &self,
        next: &RemoteLogSegmentMetadata,
    ) -> Result<(), String> {
        let known = self
            .remote
            .get(&next.partition)
            .and_then(|log| log.find(next.id));
        match known {
            None if next.state != RemoteLogSegmentState::CopySegmentStarted => {
                Err(format!("segment {} was never started", next.id))
            }
            Some(known) if !known.state.can_become(next.state) => Err(format!(
                "segment {} is {:?} and cannot become {:?}",
                next.id, known.state, next.state
            )),
            Some(known)
                if known.base_offset != next.base_offset || known.end_offset != next.end_offset =>
            {
                Err(format!("segment {} changed its offsets", next.id))
            }
            _ => Ok(()),
        }
    }
}
