//! Features and their levels (KIP-584, KIP-1022).
//!
//! A release supports a range of levels of each feature, and its processes say so when they join. The quorum holds the
//! finalised level. [`STRANDLINE_VERSION`] governs our own formats: a record, a field or an object is written only where the
//! finalised level has it. Until an operator raises the level, every process can go back to the release before.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};

use crate::controller::Refusal;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// The feature of our own formats.
pub const STRANDLINE_VERSION: &str = "strandline.version";

/// Kafka's feature of transactions: 1 gives their records fields that can grow, 2 gives each transaction an epoch (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Kafka's feature of consumer groups: 1 enables KIP-848 and its records in `__consumer_offsets`.
pub const GROUP_VERSION: &str = "group.version";

/// Kafka's feature of share groups (KIP-932): 1 enables them, their records and `__share_group_state`.
pub const SHARE_VERSION: &str = "share.version";

/// Kafka's feature of streams groups (KIP-1071): 1 enables them and their records.
pub const STREAMS_VERSION: &str = "streams.version";

/// Levels of a feature, both ends included. Level 0 means that the feature is off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct LevelRange {
    #[n(0)]
    pub min: i16,
    #[n(1)]
    pub max: i16,
}

impl LevelRange {
    pub fn contains(self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }
}

impl fmt::Display for LevelRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.min, self.max)
    }
}

/// The levels that a release supports, by feature.
pub type SupportedFeatures = BTreeMap<String, LevelRange>;

/// Kafka's features have the levels of Kafka 4.3.
const FEATURES: [(&str, i16, i16); 8] = [
    (STRANDLINE_VERSION, 1, LEVEL_5),
    ("metadata.version", 30, 30),
    ("kraft.version", 1, 1),
    ("eligible.leader.replicas.version", 1, 1),
    (TRANSACTION_VERSION, 0, 2),
    (GROUP_VERSION, 0, 1),
    (SHARE_VERSION, 0, 1),
    (STREAMS_VERSION, 0, 1),
];

/// The first three of [`levels`].
pub const LEVELS: [(i16, &str); 3] = [
    (1, "the first formats that can grow"),
    (
        2,
        "manifest pages for old remote segments, segments that share an object, access control entries, credentials of users, \
         delegation tokens",
    ),
    (
        LEVEL_3,
        "records of unclean elections, assignment epochs of replicas, segment names in the flush journal, \
         checksums of transaction indexes, remote log start offsets, tiering epochs, generations of bucket prefixes, \
         decommissioning and balancing",
    ),
];

/// Each level of [`STRANDLINE_VERSION`] with the things that it switches on, for operators.
pub fn levels() -> impl Iterator<Item = (i16, &'static str)> {
    LEVELS.into_iter().chain([
        (
            LEVEL_4,
            "cordoned brokers, eviction from full disks, restore points with lists of any length and a shared base, \
             the usage history, idle partitions, the last records of deleted topics, dead-letter topics, \
             updates of share state, cluster links, relay replication",
        ),
        (
            LEVEL_5,
            "producer ids that no other cluster has, links that exclude names and move groups, \
             gaps and repairs of mirrors, leases for stops, recycled segment files, the schema registry, \
             Parquet segments, the settings of Kafka 4.4",
        ),
    ])
}

/// The level that has manifest pages.
pub const PAGES: i16 = 2;

/// The level of release 0.1.2.
pub const LEVEL_3: i16 = 3;

/// The level of release 0.1.3.
pub const LEVEL_4: i16 = 4;

/// The level of release 0.1.4, and so of each new format (ADR 72).
#[doc(hidden)]
pub const LEVEL_5: i16 = 5;

/// The levels that this release supports.
pub fn supported() -> SupportedFeatures {
    let range = |(name, min, max): (&str, _, _)| (name.to_owned(), LevelRange { min, max });
    FEATURES.into_iter().map(range).collect()
}

/// The levels of a new cluster: the highest that its first controller supports.
pub fn founding_levels() -> impl Iterator<Item = MetadataRecord> {
    let on = FEATURES.into_iter().filter(|(_, _, max)| *max > 0);
    on.map(|(name, _, level)| MetadataRecord::FeatureLevel {
        name: name.to_owned(),
        level,
    })
}

/// Why a process with these levels cannot be part of the cluster; `None` if it can.
pub fn mismatch(image: &ClusterImage, supported: &SupportedFeatures) -> Option<String> {
    let finalized = image.features().map(|(name, level)| {
        let range = supported.get(name).copied().unwrap_or_default();
        (name, level, range)
    });
    let mut outside = finalized.filter(|(_, level, range)| !range.contains(*level));
    let (name, level, range) = outside.next()?;
    let age = if level > range.max { "newer" } else { "older" };
    Some(format!(
        "the cluster's {name} is {level}, and this release supports {range}: start a release that is {age}"
    ))
}

/// How a level may change (`UpdateFeatures`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum LevelChange {
    #[n(1)]
    Upgrade,
    #[n(2)]
    SafeDowngrade,
    #[n(3)]
    UnsafeDowngrade,
}

/// A wish of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct FeatureUpdate {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub level: i16,
    #[n(2)]
    pub change: LevelChange,
}

/// A process of the cluster, as far as levels concern it.
#[derive(Clone, Debug)]
pub struct Member {
    /// `Controller 1`, `Broker 2`
    pub name: String,
    pub supported: SupportedFeatures,
}

/// Changes levels. All processes must support every new level; one that does not refuses the whole request.
pub(crate) fn update(
    image: &ClusterImage,
    members: &[Member],
    updates: &[FeatureUpdate],
) -> Result<Vec<MetadataRecord>, Refusal> {
    let mut records = Vec::new();
    for FeatureUpdate {
        name,
        level,
        change,
    } in updates
    {
        let current = image.feature_level(name);
        let reason = if !FEATURES.iter().any(|(known, _, _)| known == name) {
            Some(format!("Feature {name} not found."))
        } else if let Some(reason) = not_supported(members, name, *level) {
            Some(reason)
        } else if *level < current && *change == LevelChange::Upgrade {
            let reason = "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.";
            Some(reason.to_owned())
        } else if *level > current && *change != LevelChange::Upgrade {
            Some("Can't downgrade to a newer version.".to_owned())
        } else if *level < current {
            written_above(image, name, *level)
        } else {
            None
        };
        if let Some(reason) = reason {
            return Err(Refusal::InvalidFeatureLevel(format!(
                "Invalid update version {level} for feature {name}. {reason}"
            )));
        }
        if *level != current {
            records.push(MetadataRecord::FeatureLevel {
                name: name.clone(),
                level: *level,
            });
        }
    }
    Ok(records)
}

fn not_supported(members: &[Member], feature: &str, level: i16) -> Option<String> {
    members.iter().find_map(|member| {
        let range = member.supported.get(feature).copied().unwrap_or_default();
        match range {
            range if range.contains(level) => None,
            LevelRange { max: 0, .. } => {
                Some(format!("{} does not support this feature.", member.name))
            }
            range => Some(format!("{} only supports versions {range}", member.name)),
        }
    })
}

/// A level cannot be lowered below what is written.
fn written_above(image: &ClusterImage, feature: &str, level: i16) -> Option<String> {
    if feature != STRANDLINE_VERSION {
        return None;
    }
    let above = image.all_records().find(|record| record.level() > level)?;
    let described = format!("{above:?}");
    let kind = described
        .trim_start_matches("Base(")
        .split(['(', ' '])
        .next()
        .unwrap_or_default();
    Some(format!(
        "The metadata have a {kind} record of level {}.",
        above.level()
    ))
}

/// Nothing is written that the finalised level does not have.
#[doc(hidden)]
pub fn check_level(image: &ClusterImage, levels: impl Iterator<Item = i16>) -> Result<(), Refusal> {
    // A new cluster gets its levels with its first records.
    let level = match image.feature_level(STRANDLINE_VERSION) {
        0 => return Ok(()),
        level => level,
    };
    match levels.max() {
        Some(needed) if needed > level => Err(Refusal::InvalidRequest(format!(
            "This needs {STRANDLINE_VERSION} {needed}, and the cluster's is {level}: \
             kafka-features upgrade --feature {STRANDLINE_VERSION}={needed}"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image_at(level: i16) -> ClusterImage {
        let mut image = ClusterImage::default();
        founding_levels().for_each(|record| image.apply(record));
        image.apply(MetadataRecord::FeatureLevel {
            name: STRANDLINE_VERSION.into(),
            level,
        });
        image
    }

    fn member(name: &str, min: i16, max: i16) -> Member {
        let mut supported = supported();
        supported.insert(STRANDLINE_VERSION.into(), LevelRange { min, max });
        Member {
            name: name.into(),
            supported,
        }
    }

    fn change(level: i16, change: LevelChange) -> [FeatureUpdate; 1] {
        [FeatureUpdate {
            name: STRANDLINE_VERSION.into(),
            level,
            change,
        }]
    }

    #[test]
    fn a_level_rises_when_everybody_supports_it_and_falls_when_it_is_asked_to() {
        let image = image_at(1);
        let old = [member("Controller 1", 1, 2), member("Broker 2", 1, 1)];
        let new = [member("Controller 1", 1, 2), member("Broker 2", 1, 3)];
        let refused = update(&image, &old, &change(2, LevelChange::Upgrade)).unwrap_err();
        let expected = "Invalid update version 2 for feature strandline.version. Broker 2 only supports versions 1-1";
        assert_eq!(refused.to_string(), expected);
        let raised = update(&image, &new, &change(2, LevelChange::Upgrade)).unwrap();
        assert_eq!(raised.len(), 1);
        let image = image_at(2);
        assert_eq!(
            update(&image, &new, &change(2, LevelChange::Upgrade)),
            Ok(Vec::new())
        );
        assert!(update(&image, &new, &change(1, LevelChange::Upgrade)).is_err());
        assert!(update(&image, &new, &change(1, LevelChange::SafeDowngrade)).is_ok());
        assert!(update(&image_at(1), &new, &change(2, LevelChange::SafeDowngrade)).is_err());
    }

    #[test]
    fn a_process_of_another_age_is_told_both_levels() {
        let reason = |level, min, max| mismatch(&image_at(level), &member("", min, max).supported);
        assert_eq!(reason(2, 1, 2), None);
        let newer = reason(3, 1, 2).unwrap();
        assert!(
            newer.contains("strandline.version is 3") && newer.contains("supports 1-2"),
            "{newer}"
        );
        assert!(newer.ends_with("newer"), "{newer}");
        assert!(reason(1, 2, 3).unwrap().ends_with("older"));
    }

    #[test]
    fn each_supported_level_says_what_it_switches_on() {
        let range = supported()[STRANDLINE_VERSION];
        let told: Vec<i16> = levels().map(|(level, _)| level).collect();
        assert_eq!(told, (1..=range.max).collect::<Vec<_>>());
    }
}
