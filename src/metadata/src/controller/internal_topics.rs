//! Brings the internal topics to their configured replication. A cluster creates them with the
//! brokers that it has, so they need more replicas when more brokers arrive.

use strandline_types::{
    BrokerId, OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC, TopicPartition,
};

use super::min_isr::MIN_ISR;
use super::placement::Placer;
use super::{Command, ConfigChange, ConfigOperation, Reassignment};
use crate::config::keys::{self, NumberKey};
use crate::config::{BrokerConfig, topic_value};
use crate::registry::SCHEMAS_TOPIC;
use crate::{ClusterImage, ConfigResource, PartitionImage};

/// An internal topic, and the settings that shape it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct InternalTopic {
    pub name: &'static str,
    pub partitions: NumberKey,
    pub segment_bytes: NumberKey,
    pub replication_factor: NumberKey,
    /// `None`: the default of all topics applies.
    pub min_isr: Option<NumberKey>,
}

impl InternalTopic {
    pub const OFFSETS: Self = Self {
        name: OFFSETS_TOPIC,
        partitions: keys::OFFSETS_TOPIC_NUM_PARTITIONS,
        segment_bytes: keys::OFFSETS_TOPIC_SEGMENT_BYTES,
        replication_factor: keys::OFFSETS_TOPIC_REPLICATION_FACTOR,
        min_isr: None,
    };
    pub const TRANSACTIONS: Self = Self {
        name: TRANSACTIONS_TOPIC,
        partitions: keys::TRANSACTION_STATE_LOG_NUM_PARTITIONS,
        segment_bytes: keys::TRANSACTION_STATE_LOG_SEGMENT_BYTES,
        replication_factor: keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
        min_isr: Some(keys::TRANSACTION_STATE_LOG_MIN_ISR),
    };
    pub const SHARE_GROUPS: Self = Self {
        name: SHARE_GROUPS_TOPIC,
        partitions: keys::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS,
        segment_bytes: keys::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES,
        replication_factor: keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
        min_isr: Some(keys::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR),
    };
    pub const ALL: &[Self] = &[Self::OFFSETS, Self::TRANSACTIONS, Self::SHARE_GROUPS];
    /// Has one partition, whatever the setting says.
    const SCHEMAS: Self = Self {
        name: SCHEMAS_TOPIC,
        ..Self::OFFSETS
    };

    /// [`Self::ALL`], and the schema registry's topic while Strandline writes it.
    #[doc(hidden)]
    pub fn of(image: &ClusterImage) -> impl Iterator<Item = Self> + use<> {
        let schemas = image
            .is_claimed_by_registry(SCHEMAS_TOPIC)
            .then_some(Self::SCHEMAS);
        Self::ALL.iter().copied().chain(schemas)
    }

    /// The next step towards the configured replication, if one is possible now.
    pub fn next_command(&self, image: &ClusterImage, config: &BrokerConfig) -> Option<Command> {
        let topic = image.topic(self.name)?;
        let wanted = self.wanted_replicas(config);
        let mut placer = None;
        let reassignments: Vec<_> = topic
            .partitions
            .iter()
            .filter_map(|(number, state)| {
                Some(Reassignment {
                    replicas: Some(next_replicas(image, state, wanted, &mut placer)?),
                    partition: TopicPartition::new(self.name, *number),
                })
            })
            .collect();
        if !reassignments.is_empty() {
            return Some(Command::AlterReassignments(reassignments));
        }
        // An earlier raise would make every restart in a smaller cluster an outage.
        let is_in_sync = topic
            .partitions
            .values()
            .all(|state| state.isr.len() >= wanted);
        let min_isr = self.missing_min_isr(image, config).filter(|_| is_in_sync)?;
        Some(Command::AlterConfigs {
            resource: ConfigResource::Topic(self.name.to_owned()),
            changes: vec![ConfigChange {
                key: MIN_ISR.to_owned(),
                operation: ConfigOperation::Set,
                value: Some(min_isr.to_string()),
            }],
        })
    }

    /// Describes replication below the settings. A default asks for no more replicas than there are brokers.
    pub fn shortfall(&self, image: &ClusterImage, config: &BrokerConfig) -> Option<String> {
        let Self {
            name,
            replication_factor: key,
            ..
        } = self;
        let states = image.topic(name)?.partitions.values();
        let least = states
            .map(|state| {
                state
                    .replicas
                    .len()
                    .saturating_sub(state.adding_replicas.len())
            })
            .min()?;
        let wanted = self.wanted_replicas(config);
        if least < wanted {
            let is_expected = config.is_set(key.name()) || image.brokers.len() > least;
            return is_expected.then(|| {
                format!(
                    "{name} has {least} of {wanted} replicas ({key}); replicas are added as \
                     brokers come up, by the setting of the broker with the lowest id"
                )
            });
        }
        let min_isr = self.missing_min_isr(image, config)?;
        Some(format!(
            "{name} gets {MIN_ISR}={min_isr} only when its replicas are in sync"
        ))
    }

    pub(super) fn wanted_replicas(&self, config: &BrokerConfig) -> usize {
        config.number_of(self.replication_factor).max(1) as usize
    }

    /// The configured minimum ISR, if the topic's is lower.
    fn missing_min_isr(&self, image: &ClusterImage, config: &BrokerConfig) -> Option<i64> {
        let wanted = config
            .number_of(self.min_isr?)
            .min(config.number_of(self.replication_factor));
        let current: i64 = topic_value(MIN_ISR, image.topic_configs(self.name), config)?
            .trim()
            .parse()
            .ok()?;
        (current < wanted).then_some(wanted)
    }
}

fn next_replicas<'a>(
    image: &'a ClusterImage,
    state: &PartitionImage,
    wanted: usize,
    placer: &mut Option<Placer<'a>>,
) -> Option<Vec<BrokerId>> {
    let established = state
        .replicas
        .len()
        .saturating_sub(state.adding_replicas.len());
    if established >= wanted || state.leader.is_none() || !state.removing_replicas.is_empty() {
        return None;
    }
    // A new replica that is down counts towards the minimum ISR, and would block writes.
    let is_stalled = |id: &BrokerId| state.adding_replicas.contains(id) && !image.is_active(*id);
    let mut replicas = state.replicas.clone();
    replicas.retain(|id| !is_stalled(id) && !image.balancing().is_draining(*id));
    let has_candidate = image
        .assignable_brokers()
        .any(|id| image.is_active(id) && !replicas.contains(&id));
    if has_candidate && !state.is_reassigning() {
        replicas = placer
            .get_or_insert_with(|| Placer::new(image))
            .extend(&replicas, wanted);
    }
    (replicas != state.replicas && !replicas.is_empty()).then_some(replicas)
}
