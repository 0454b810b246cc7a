//! The schema registry's claim on its topic, and the schema ids that it has reserved (ADR 91).
//!
//! The claim is a dynamic value of all brokers, so restore points have it. Only a [`RegistryCommand`]
//! changes the value. An id is reserved here before it is used, so it is not used again even if the
//! topic loses records.

#![doc(hidden)]

use std::fmt;
use std::ops::Range;

use minicbor::{Decode, Encode};
use strandline_types::TopicId;
use uuid::Uuid;

use crate::config::TopicConfig;
use crate::controller::{Command, ControllerContext, NewTopic, Refusal, decide};
use crate::features::{LEVEL_5, check_level};
use crate::{ClusterImage, ConfigResource, MetadataRecord};

#[doc(hidden)]
pub const SCHEMAS_TOPIC: &str = "_schemas";
pub const CLAIM_KEY: &str = "strandline.registry.claim";

/// A new leader abandons the rest of its predecessor's ids.
const IDS_PER_RESERVATION: i64 = 100;
/// Another registry may have assigned ids that have not arrived yet.
const IDS_LEFT_TO_OTHERS: i32 = 100_000;
const GAP_VARIATION: u32 = 400_000;
/// Each restore has its own blocks of ids, as it has its own leader epochs.
const BLOCK: i64 = 1 << 20;
/// So many consecutive restores never share a block.
const RESTORES: i64 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct RegistryClaim {
    /// The topic that only Strandline writes.
    pub topic: Option<TopicId>,
    /// Never falls, not even when the topic is released or deleted.
    pub last_reserved_id: i32,
}

#[derive(Clone, Debug, Encode, Decode)]
#[doc(hidden)]
pub enum RegistryCommand {
    /// Creates the topic and claims it, in one step.
    #[n(0)]
    Create(#[n(0)] NewTopic),
    /// Claims a topic that another registry has written.
    #[n(1)]
    Adopt {
        #[n(0)]
        topic: TopicId,
        #[n(1)]
        highest_id: i32,
    },
    #[n(2)]
    Release,
    /// Fails if another broker has reserved ids since `before`.
    #[n(3)]
    Reserve {
        #[n(0)]
        before: i32,
        #[n(1)]
        last: i32,
    },
}

impl RegistryClaim {
    fn parse(value: &str) -> Option<Self> {
        let (topic, last_reserved_id) = value.split_once(':')?;
        Some(Self {
            topic: Uuid::parse_str(topic).ok().map(TopicId),
            last_reserved_id: last_reserved_id.parse().ok()?,
        })
    }

    /// The last id to reserve, so that another registry whose highest id is known can go on. The other
    /// registry may be Strandline's and have left a gap after the same id, so the gap varies by topic.
    pub fn beyond(&self, highest_id: i32) -> i32 {
        let variation = self
            .topic
            .map_or(0, |topic| topic.0.as_fields().0 % GAP_VARIATION);
        highest_id
            .saturating_add(IDS_LEFT_TO_OTHERS)
            .saturating_add_unsigned(variation)
    }

    fn record(self) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            key: CLAIM_KEY.to_owned(),
            value: Some(self.to_string()),
        }
    }
}

impl fmt::Display for RegistryClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = self
            .topic
            .map_or("none".into(), |topic| topic.0.to_string());
        write!(f, "{topic}:{}", self.last_reserved_id)
    }
}

impl ClusterImage {
    #[doc(hidden)]
    pub fn registry_claim(&self) -> RegistryClaim {
        let value = self.configs(&ConfigResource::Broker(None)).get(CLAIM_KEY);
        value
            .and_then(|value| RegistryClaim::parse(value))
            .unwrap_or_default()
    }

    /// Whether only the built-in registry writes to this topic.
    #[doc(hidden)]
    pub fn is_claimed_by_registry(&self, topic: &str) -> bool {
        topic == SCHEMAS_TOPIC
            && self
                .topic(topic)
                .is_some_and(|topic| self.registry_claim().topic == Some(topic.id))
    }

    /// The next ids to reserve. Empty if none is left.
    #[doc(hidden)]
    pub fn next_schema_ids(&self, highest_id: i32) -> Range<i32> {
        let restore = self.recovery().state.restore.as_ref();
        let restores = restore.map_or(0, |restore| i64::from(restore.first_leader_epoch.0) / BLOCK);
        ids_after(
            highest_id.max(self.registry_claim().last_reserved_id),
            restores,
        )
    }
}

/// A restored cluster does not know the ids that were reserved after its restore point, neither
/// by the lost cluster nor by an earlier restore.
fn ids_after(used: i32, restores: i64) -> Range<i32> {
    let next = (i64::from(used) + 1).max(restores * BLOCK);
    let block = next / BLOCK + (restores - next / BLOCK).rem_euclid(RESTORES);
    let first = next.max(block * BLOCK);
    let end = (first + IDS_PER_RESERVATION).min((block + 1) * BLOCK);
    let clamped = |id: i64| i32::try_from(id).unwrap_or(i32::MAX);
    clamped(first)..clamped(end)
}

impl RegistryCommand {
    pub(crate) fn decide(
        self,
        image: &ClusterImage,
        context: &ControllerContext,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        check_level(image, std::iter::once(LEVEL_5))?;
        let mut claim = image.registry_claim();
        let mut records = Vec::new();
        match self {
            Self::Create(topic) => {
                claim.topic = Some(topic.id);
                records = decide(image, context, Command::CreateTopic(topic))?.records;
            }
            Self::Adopt { topic, highest_id } => {
                check_adoption(image, context, topic)?;
                claim.topic = Some(topic);
                claim.last_reserved_id = claim.last_reserved_id.max(claim.beyond(highest_id));
            }
            Self::Release => claim.topic = None,
            Self::Reserve { before, last } => {
                if before != claim.last_reserved_id || last < before {
                    return Err(Refusal::InvalidRequest(
                        "another broker has reserved these schema ids".into(),
                    ));
                }
                claim.last_reserved_id = last;
            }
        }
        records.push(claim.record());
        Ok(records)
    }
}

fn check_adoption(
    image: &ClusterImage,
    context: &ControllerContext,
    id: TopicId,
) -> Result<(), Refusal> {
    let topic = image.topic(SCHEMAS_TOPIC).filter(|topic| topic.id == id);
    let topic = topic.ok_or_else(|| {
        Refusal::InvalidRequest(format!("The topic {SCHEMAS_TOPIC} was deleted."))
    })?;
    let config = TopicConfig::resolve(image.topic_configs(SCHEMAS_TOPIC), &context.broker);
    let is_set = image
        .topic_configs(SCHEMAS_TOPIC)
        .contains_key("cleanup.policy");
    if image
        .links()
        .mirror(id)
        .is_some_and(|mirror| mirror.is_read_only())
    {
        Err(Refusal::InvalidRequest(format!(
            "{SCHEMAS_TOPIC} is a mirror. Promote it first: strandline link promote."
        )))
    } else if topic.partitions.len() != 1 {
        Err(Refusal::InvalidRequest(format!(
            "{SCHEMAS_TOPIC} has {} partitions, and a registry's topic has one.",
            topic.partitions.len()
        )))
    } else if !is_set || config.cleanup_policy.delete || !config.cleanup_policy.compact {
        Err(Refusal::InvalidRequest(format!(
            "Retention could delete schemas. Set cleanup.policy=compact on {SCHEMAS_TOPIC} first."
        )))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn ids_begin_at_one_and_end_with_the_integers() {
        assert_eq!(ids_after(0, 0), 1..101);
        assert_eq!(ids_after((1 << 20) - 11, 0), (1 << 20) - 10..1 << 20);
        assert_eq!(ids_after((1 << 20) - 1, 0).start, 64 << 20);
        assert!(ids_after(i32::MAX, 0).is_empty());
        assert!(ids_after(i32::MAX - 5, 0).is_empty());
    }

    #[test]
    fn no_two_restores_share_an_id_whichever_point_they_begin_at() {
        let mut owners = BTreeMap::new();
        for restores in 0..RESTORES {
            for used in [0, 100_123, (1 << 20) - 1, 5 << 20, 100_000_000] {
                let ids = ids_after(used, restores);
                assert!(ids.start > used && !ids.is_empty());
                for id in [ids.start, ids.end - 1] {
                    assert_eq!(*owners.entry(id >> 20).or_insert(restores), restores);
                }
            }
        }
    }

    #[test]
    fn a_reservation_is_granted_once_and_outlives_a_release() {
        let mut image = ClusterImage::default();
        let mut commit = |command: RegistryCommand| {
            let records = command.decide(&image, &ControllerContext::default()).ok()?;
            records.into_iter().for_each(|record| image.apply(record));
            Some(image.registry_claim().last_reserved_id)
        };
        let reservation = RegistryCommand::Reserve {
            before: 0,
            last: 100,
        };
        assert_eq!(commit(reservation.clone()), Some(100));
        assert_eq!(commit(reservation), None);
        assert_eq!(
            commit(RegistryCommand::Reserve {
                before: 100,
                last: 99
            }),
            None
        );
        assert_eq!(commit(RegistryCommand::Release), Some(100));
    }
}
