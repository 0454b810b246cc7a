//! The replicas that a periodic pass skips, because they have no work and have not changed (ADR 86).

use std::collections::HashMap;
use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_replica::partition::Partition;
use strandline_tiering::machine::{Observation, Role};
use strandline_types::TimestampMs;

/// An idle replica is visited again after this time, and one with work within it is not idle.
const IDLE_MS: i64 = 300_000;

/// A replica has no work before `until_ms`, unless it changes.
#[derive(Clone, Copy)]
pub(super) struct Idle {
    revision: u64,
    applied_index: u64,
    until_ms: TimestampMs,
}

impl Idle {
    /// `revision` is the replica's from before the observation.
    pub fn of(
        partition: &Partition,
        revision: u64,
        seen: &Observation,
        now_ms: TimestampMs,
    ) -> Option<Self> {
        let until_ms = now_ms.saturating_add(IDLE_MS);
        let rolls = seen.replica.role != Role::Follower
            && partition
                .view()
                .active_has_expired(seen.rules.retention_ms, until_ms);
        (!rolls && seen.is_idle_until(until_ms)).then_some(Self {
            revision,
            applied_index: seen.image.applied_index,
            until_ms,
        })
    }
}

#[derive(Default)]
pub(super) struct IdleReplicas {
    /// By [`Partition::key`].
    replicas: HashMap<u64, Idle>,
    /// The changes of the metadata up to this image have ended the idleness of their replicas.
    image: Arc<ClusterImage>,
}

impl IdleReplicas {
    pub fn note(&mut self, key: u64, idle: Option<Idle>) {
        match idle.filter(|idle| idle.applied_index >= self.image.applied_index) {
            Some(idle) => self.replicas.insert(key, idle),
            None => self.replicas.remove(&key),
        };
    }

    /// Ends the idleness of the replicas that are due or gone, or that `changed` names, which are
    /// those whose metadata in `image` differ from the last call's.
    pub fn update(
        &mut self,
        image: Arc<ClusterImage>,
        changed: impl IntoIterator<Item = u64>,
        now_ms: TimestampMs,
    ) {
        if image.feature_level(STRANDLINE_VERSION) != self.image.feature_level(STRANDLINE_VERSION) {
            self.clear();
        }
        self.image = image;
        for key in changed {
            self.replicas.remove(&key);
        }
        // The clock may have been set back.
        self.replicas
            .retain(|_, idle| (1..=IDLE_MS).contains(&idle.until_ms.saturating_sub(now_ms)));
    }

    pub fn clear(&mut self) {
        self.replicas.clear();
    }

    pub fn contains(&self, key: u64, revision: u64) -> bool {
        let idle = self.replicas.get(&key);
        idle.is_some_and(|idle| idle.revision == revision)
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::MetadataRecord;

    use super::*;

    const KEY: u64 = 7;
    const IDLE: Idle = Idle {
        revision: 3,
        applied_index: 0,
        until_ms: IDLE_MS,
    };

    fn is_idle_after(change: impl FnOnce(&mut IdleReplicas)) -> bool {
        let mut replicas = IdleReplicas::default();
        replicas.note(KEY, Some(IDLE));
        assert!(!replicas.contains(KEY, IDLE.revision + 1));
        change(&mut replicas);
        replicas.contains(KEY, IDLE.revision)
    }

    #[test]
    fn idleness_ends_at_its_deadline_and_when_the_clock_is_set_back() {
        for (now_ms, is_idle) in [
            (-1, false),
            (0, true),
            (IDLE_MS - 1, true),
            (IDLE_MS, false),
        ] {
            let pass = |replicas: &mut IdleReplicas| replicas.update(Arc::default(), [], now_ms);
            assert_eq!(is_idle_after(pass), is_idle, "at {now_ms}");
        }
    }

    #[test]
    fn idleness_ends_with_a_change_of_the_own_metadata_or_of_the_level() {
        assert!(is_idle_after(|r| r.update(Arc::default(), [KEY + 1], 0)));
        assert!(!is_idle_after(|r| r.update(Arc::default(), [KEY], 0)));
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::FeatureLevel {
            name: STRANDLINE_VERSION.to_owned(),
            level: 4,
        });
        assert!(!is_idle_after(|r| r.update(Arc::new(image), [], 0)));
    }

    #[test]
    fn an_observation_from_before_the_last_image_makes_no_replica_idle() {
        let mut image = ClusterImage::default();
        image.applied_index += 1;
        assert!(!is_idle_after(|replicas| {
            replicas.update(Arc::new(image), [KEY], 0);
            replicas.note(KEY, Some(IDLE));
        }));
    }
}
