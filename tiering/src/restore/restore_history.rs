//! The restores of a prefix: the objects below `restores/` (`docs/FORMATS.md`).
//!
//! Only commands write a claim, and only the restored cluster writes its milestones. The cluster
//! writes a milestone and then reads the claim; an undo writes the claim and then lists the
//! milestones. So at least one of the two sees the other.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::RestoreClaim;
use crate::marker::{MarkerError, failed, read_json, write_json};
use crate::store::RemoteStore;

const FOLDER: &str = "restores";

/// A step of the restored cluster after which an undo loses something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Milestone {
    /// The cluster may acknowledge records.
    Written,
    /// The cluster may delete objects.
    Finished,
}

impl Milestone {
    const ALL: [Self; 2] = [Self::Written, Self::Finished];

    fn extension(self) -> &'static str {
        match self {
            Self::Written => "written",
            Self::Finished => "finished",
        }
    }
}

/// A claim, with the fields that releases up to 0.1.3 ignore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RestoreEntry {
    #[serde(flatten)]
    pub claim: RestoreClaim,
    /// `None` for a salvage, and in an older claim.
    #[serde(default)]
    pub restore_point: Option<u64>,
    /// Whether the absence of a milestone proves anything.
    #[serde(default)]
    pub has_milestones: bool,
    #[serde(default)]
    pub is_undone: bool,
    #[serde(skip)]
    pub milestones: BTreeSet<Milestone>,
}

impl From<RestoreClaim> for RestoreEntry {
    fn from(claim: RestoreClaim) -> Self {
        Self {
            claim,
            restore_point: None,
            has_milestones: false,
            is_undone: false,
            milestones: BTreeSet::new(),
        }
    }
}

impl RestoreEntry {
    pub async fn write(&self, store: &RemoteStore) -> Result<(), MarkerError> {
        write_json(store, &self.key(store, "json"), self).await
    }

    /// The cluster that had the first store before this restore.
    pub fn previous_cluster(&self) -> Option<&str> {
        let marker = self.claim.stores.first()?.previous_marker.as_ref()?;
        Some(&marker.cluster_id)
    }

    fn key(&self, store: &RemoteStore, extension: &str) -> Path {
        let name = format!("{}.{extension}", self.claim.id);
        store.keys.named(FOLDER).join(name)
    }
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreHistory {
    /// By number.
    pub entries: Vec<RestoreEntry>,
}

impl RestoreHistory {
    pub async fn read(store: &RemoteStore) -> Result<Self, MarkerError> {
        let prefix = store.keys.named(FOLDER);
        let listing = store.reads.list(Some(&prefix)).map_ok(|one| one.location);
        let keys: BTreeSet<_> = listing
            .try_collect()
            .await
            .map_err(|e| failed(&prefix, e))?;
        let mut entries = Vec::<RestoreEntry>::new();
        for key in &keys {
            let id = key.filename().and_then(|name| name.strip_suffix(".json"));
            if id.is_some_and(|id| Uuid::try_parse(id).is_ok()) {
                entries.extend(read_json(store, key).await?);
            }
        }
        for entry in &mut entries {
            let is_listed = |one: &Milestone| keys.contains(&entry.key(store, one.extension()));
            entry.milestones = Milestone::ALL.into_iter().filter(is_listed).collect();
        }
        entries.sort_by_key(|entry| entry.claim.number);
        Ok(Self { entries })
    }

    /// Whether an operator has undone the restore that began this branch.
    pub fn is_undone(&self, branch: u32) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| entry.claim.number == branch && entry.is_undone)
    }

    /// The restore that has made the cluster with this store id.
    pub fn origin_of(&self, store_id: Uuid) -> Option<&RestoreEntry> {
        self.entries.iter().find(|entry| {
            let mut stores = entry.claim.stores.iter();
            stores.any(|handover| handover.store_id == store_id)
        })
    }

    /// The cluster that a restore or an undo has put in the place of the one with this store id.
    pub fn successor_of(&self, store_id: Uuid) -> Option<&str> {
        if let Some(undone) = self.origin_of(store_id).filter(|entry| entry.is_undone) {
            return undone.previous_cluster();
        }
        let successor = self.entries.iter().rfind(|entry| {
            let stores = entry.claim.stores.iter();
            let mut replaced = stores.filter_map(|handover| handover.previous_marker.as_ref());
            !entry.is_undone && replaced.any(|marker| marker.store_id == store_id)
        });
        successor.map(|entry| entry.claim.cluster_id.as_str())
    }

    /// Records a milestone of the cluster with this store id, before the cluster acts. Returns `false`
    /// if the restore is undone, and the cluster must not act.
    pub async fn reach(
        store: &RemoteStore,
        store_id: Uuid,
        milestone: Milestone,
    ) -> Result<bool, MarkerError> {
        let mut history = Self::read(store).await?;
        if let Some(entry) = history.origin_of(store_id)
            && !entry.is_undone
            && !entry.milestones.contains(&milestone)
        {
            let key = entry.key(store, milestone.extension());
            write_json(store, &key, &entry.claim.cluster_id).await?;
            history = Self::read(store).await?;
        }
        let origin = history.origin_of(store_id);
        Ok(origin.is_none_or(|entry| !entry.is_undone))
    }
}
