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
    pub fn note(&mut self, partition: &Partition, idle: Option<Idle>) {
        match idle.filter(|idle| idle.applied_index >= self.image.applied_index) {
            Some(idle) => self.replicas.insert(partition.key(), idle),
            None => self.replicas.remove(&partition.key()),
        };
    }

    /// Ends the idleness of the replicas that are due or gone, or that `changed` names, which are
    /// those whose metadata in `image` differ from the last call's.
    pub fn update(
        &mut self,
        image: Arc<ClusterImage>,
        changed: &[Arc<Partition>],
        now_ms: TimestampMs,
    ) {
        if image.feature_level(STRANDLINE_VERSION) != self.image.feature_level(STRANDLINE_VERSION) {
            self.clear();
        }
        self.image = image;
        for partition in changed {
            self.replicas.remove(&partition.key());
        }
        // The clock may have been set back.
        self.replicas
            .retain(|_, idle| (1..=IDLE_MS).contains(&idle.until_ms.saturating_sub(now_ms)));
    }

    pub fn clear(&mut self) {
        self.replicas.clear();
    }

    pub fn contains(&self, partition: &Partition) -> bool {
        let idle = self.replicas.get(&partition.key());
        idle.is_some_and(|idle| idle.revision == partition.revision())
    }
}
