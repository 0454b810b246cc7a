//! The configuration of a topic, chosen and changed at random.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::random::pick;

const MIB: i64 = 1 << 20;
const DAY_MS: i64 = 86_400_000;
pub const INHERITED: &str = "(inherited)";
/// The brokers' `log.local.retention.*`: above some of the topics' total retentions, below others.
pub const BROKER_LOCAL_RETENTION: Retention = Retention {
    ms: Some(2_500),
    bytes: Some(MIB),
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CleanupPolicy {
    #[default]
    Delete,
    Compact,
    CompactDelete,
}

/// Limits of a log's age and size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<i64>,
}

impl Retention {
    /// The lower of each pair of limits.
    pub fn tightest(self, other: Self) -> Self {
        Self {
            ms: self.ms.into_iter().chain(other.ms).min(),
            bytes: self.bytes.into_iter().chain(other.bytes).min(),
        }
    }
}

/// Every setting that the test chooses. A request always carries all of them, so a topic has one of the combinations
/// that were sent.
#[derive(Clone, Debug, Default)]
pub struct TopicSettings {
    pub policy: CleanupPolicy,
    pub tiered: bool,
    /// `remote.log.copy.disable`
    pub read_only_tier: bool,
    pub retention: Retention,
    pub local_retention: Retention,
    /// The topic has no local retention of its own, so the broker must cap its default.
    pub inherits_local_retention: bool,
    pub delete_retention_ms: i64,
    pub max_compaction_lag_ms: Option<i64>,
    pub segment_bytes: i64,
    pub segment_ms: i64,
    pub codec: &'static str,
    pub min_insync_replicas: usize,
}

/// The changes that a topic takes part in. Most topics keep all records, because a loss shows best there.
#[derive(Clone, Copy, Debug)]
pub struct TopicProfile {
    pub uses_retention: bool,
    pub uses_local_retention: bool,
    pub uses_delete_records: bool,
    pub disables_tiering: bool,
    pub changes_policy: bool,
    /// Fills segments quickly and deletes them at once, so that their files are recycled.
    pub is_stream: bool,
    pub max_value_bytes: usize,
    /// Keys that are written again and again. Other keys are written once.
    pub hot_keys: u32,
}

impl TopicProfile {
    pub fn random(rng: &mut StdRng) -> Self {
        if rng.random_bool(0.25) {
            return Self::stream();
        }
        let disables_tiering = rng.random_bool(0.5);
        Self {
            is_stream: false,
            uses_retention: rng.random_bool(0.3),
            uses_local_retention: !disables_tiering || rng.random(),
            uses_delete_records: rng.random_bool(0.3),
            disables_tiering,
            changes_policy: rng.random_bool(0.4),
            max_value_bytes: pick(rng, &[40, 40, 2_000, 2_000, 90_000]),
            hot_keys: pick(rng, &[3, 20, 200]),
        }
    }

    fn stream() -> Self {
        Self {
            is_stream: true,
            uses_retention: false,
            uses_local_retention: true,
            uses_delete_records: false,
            disables_tiering: false,
            changes_policy: false,
            max_value_bytes: 300_000,
            hot_keys: 20,
        }
    }

    pub fn has_large_values(&self) -> bool {
        self.max_value_bytes > 10_000
    }

    /// Large values get only the fast codecs: the others would take most of a seed's CPU time.
    pub fn codecs(&self) -> &'static [&'static str] {
        if self.has_large_values() {
            &["snappy", "lz4"]
        } else {
            &["gzip", "snappy", "lz4", "zstd"]
        }
    }
}

/// Chooses one setting anew.
type Change = fn(&mut TopicSettings, &TopicProfile, &mut StdRng);

const CHANGES: &[Change] = &[
    |settings, profile, rng| {
        if profile.changes_policy {
            settings.policy = random_policy(rng);
        }
    },
    |settings, _, rng| settings.tiered |= rng.random_bool(0.6),
    |settings, profile, rng| {
        if profile.uses_retention {
            settings.retention = Retention {
                ms: pick(rng, &[None, Some(1_500), Some(4_000)]),
                bytes: pick(rng, &[None, Some(50_000), Some(2 * MIB)]),
            };
        }
    },
    |settings, _, rng| settings.read_only_tier = rng.random_bool(0.15),
    |settings, profile, rng| {
        if profile.uses_local_retention {
            settings.local_retention = Retention {
                ms: pick(rng, &[None, Some(1), Some(700)]),
                bytes: pick(rng, &[None, Some(1), Some(20_000), Some(MIB)]),
            };
            settings.inherits_local_retention = rng.random_bool(0.25);
        }
    },
    |settings, _, rng| settings.delete_retention_ms = pick(rng, &[0, 0, 500, DAY_MS]),
    |settings, _, rng| settings.segment_bytes = rng.random_range(MIB..MIB * 3 / 2),
    |settings, profile, rng| {
        // Large values fill segments by size; small ones would never get there.
        settings.segment_ms = if profile.disables_tiering && rng.random_bool(0.8) {
            100
        } else if profile.has_large_values() {
            pick(rng, &[500, DAY_MS, DAY_MS, DAY_MS])
        } else {
            pick(rng, &[100, 300, 1_000])
        };
    },
    |settings, profile, rng| {
        let codec = pick(rng, profile.codecs());
        settings.codec = pick(rng, &["producer", "producer", "uncompressed", codec, codec]);
    },
    |settings, profile, _| {
        if profile.is_stream {
            settings.policy = CleanupPolicy::Delete;
            settings.tiered = true;
            settings.read_only_tier = false;
            settings.inherits_local_retention = false;
            settings.local_retention.bytes = Some(1);
            settings.segment_ms = DAY_MS;
        }
    },
];

fn random_policy(rng: &mut StdRng) -> CleanupPolicy {
    use CleanupPolicy::{Compact, CompactDelete, Delete};
    pick(rng, &[Delete, Delete, Compact, CompactDelete])
}

impl TopicSettings {
    pub fn random(profile: &TopicProfile, nodes: usize, rng: &mut StdRng) -> Self {
        let mut settings = Self {
            policy: random_policy(rng),
            tiered: profile.disables_tiering,
            min_insync_replicas: pick(rng, &[1, 2, 2]).min(nodes),
            ..Self::default()
        };
        for change in CHANGES {
            change(&mut settings, profile, rng);
        }
        settings
    }

    /// Chooses one setting anew. Never disables tiered storage.
    pub fn change(&mut self, profile: &TopicProfile, rng: &mut StdRng) {
        pick(rng, CHANGES)(self, profile, rng);
    }

    /// The local retention in force. A broker rejects a topic's own above the total retention, and
    /// any other than the total retention if it must not upload.
    pub fn effective_local_retention(&self) -> Retention {
        if self.read_only_tier {
            return self.retention;
        }
        if self.inherits_local_retention {
            return BROKER_LOCAL_RETENTION.tightest(self.retention);
        }
        self.local_retention.tightest(self.retention)
    }

    /// Names and values for CreateTopics and IncrementalAlterConfigs; [`INHERITED`] for no value.
    pub fn entries(&self) -> Vec<(&'static str, String)> {
        let policy = match self.policy {
            CleanupPolicy::Delete => "delete",
            CleanupPolicy::Compact => "compact",
            CleanupPolicy::CompactDelete => "compact,delete",
        };
        let limit = |limit: Option<i64>| limit.unwrap_or(-1).to_string();
        let local = self.effective_local_retention();
        let local_limit = |own| {
            if self.inherits_local_retention && !self.read_only_tier {
                INHERITED.to_owned()
            } else {
                limit(own)
            }
        };
        vec![
            ("cleanup.policy", policy.to_owned()),
            ("remote.storage.enable", self.tiered.to_string()),
            ("remote.log.delete.on.disable", (!self.tiered).to_string()),
            ("remote.log.copy.disable", self.read_only_tier.to_string()),
            ("retention.ms", limit(self.retention.ms)),
            ("retention.bytes", limit(self.retention.bytes)),
            ("local.retention.ms", local_limit(local.ms)),
            ("local.retention.bytes", local_limit(local.bytes)),
            ("delete.retention.ms", self.delete_retention_ms.to_string()),
            (
                "max.compaction.lag.ms",
                self.max_compaction_lag_ms
                    .map_or(INHERITED.to_owned(), |ms| ms.to_string()),
            ),
            ("segment.bytes", self.segment_bytes.to_string()),
            ("segment.ms", self.segment_ms.to_string()),
            ("compression.type", self.codec.to_owned()),
            ("min.insync.replicas", self.min_insync_replicas.to_string()),
        ]
    }

    /// The entries that differ from `before`, as one line of the history.
    pub fn describe(&self, before: Option<&Self>) -> String {
        let before = before.map_or_default(Self::entries);
        let changed = self.entries().into_iter().filter(|e| !before.contains(e));
        let changed: Vec<_> = changed.map(|(k, v)| format!("{k}={v}")).collect();
        changed.join(" ")
    }
}
