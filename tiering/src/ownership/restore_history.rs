//! The restores of a prefix: the objects below `restores/` (`docs/FORMATS.md`).
//!
//! Each object has one writer: the restore its claim, the restored cluster its milestones, and an undo
//! its state. The cluster writes a milestone and then reads that state; an undo writes its state and
//! then lists the milestones. So at least one of the two sees the other.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::claim::RestoreClaim;
use crate::marker::{MarkerError, failed, read_json, write_json};
use crate::store::RemoteStore;

const FOLDER: &str = "restores";
const UNDO: &str = "undo";

/// Each restore begins a branch of the history, with so many upload numbers of its own.
pub const UPLOADS_PER_BRANCH: u64 = 1 << 32;

/// The branch of an upload number or a restore point id. The first cluster has branch 0.
pub fn branch_of(number: u64) -> u32 {
    u32::try_from(number / UPLOADS_PER_BRANCH).unwrap_or(u32::MAX)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum UndoState {
    /// Also without any undo.
    #[default]
    Withdrawn,
    /// A milestone may still prevent the undo.
    Announced,
    Decided,
}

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

/// A claim, with the fields that releases up to 0.1.2 ignore.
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
    #[serde(skip)]
    pub(crate) undo: UndoState,
    #[serde(skip)]
    pub milestones: BTreeSet<Milestone>,
}

impl From<RestoreClaim> for RestoreEntry {
    fn from(claim: RestoreClaim) -> Self {
        Self {
            claim,
            restore_point: None,
            has_milestones: false,
            undo: UndoState::default(),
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

    pub fn is_undone(&self) -> bool {
        self.undo == UndoState::Decided
    }

    fn may_act(&self) -> bool {
        self.undo == UndoState::Withdrawn
    }

    pub(crate) async fn set_undo(
        &mut self,
        store: &RemoteStore,
        state: UndoState,
    ) -> Result<(), MarkerError> {
        if std::mem::replace(&mut self.undo, state) != state {
            write_json(store, &self.key(store, UNDO), &state).await?;
        }
        Ok(())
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
            if let Some(key) = keys.get(&entry.key(store, UNDO)) {
                entry.undo = read_json(store, key).await?.unwrap_or_default();
            }
        }
        entries.sort_by_key(|entry| entry.claim.number);
        Ok(Self { entries })
    }

    /// Whether an operator has undone the restore that began this branch. Rivals share a number, and
    /// the undo of one must not hide the records of the other.
    pub fn is_undone(&self, branch: u32) -> bool {
        let mut rivals = self
            .entries
            .iter()
            .filter(|entry| entry.claim.number == branch);
        rivals.clone().any(RestoreEntry::is_undone)
            && rivals.all(|entry| entry.is_undone() || entry.milestones.is_empty())
    }

    /// Whether a restore takes this restore point only by its id.
    pub fn is_given_up(&self, point: u64) -> bool {
        let continues =
            |entry: &RestoreEntry| entry.restore_point == Some(point) && !entry.is_undone();
        self.is_undone(branch_of(point)) && !self.entries.iter().any(continues)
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
        if let Some(undone) = self.origin_of(store_id).filter(|entry| entry.is_undone()) {
            return undone.previous_cluster();
        }
        let successor = self.entries.iter().rfind(|entry| {
            let stores = entry.claim.stores.iter();
            let mut replaced = stores.filter_map(|handover| handover.previous_marker.as_ref());
            !entry.is_undone() && replaced.any(|marker| marker.store_id == store_id)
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
            && entry.may_act()
            && !entry.milestones.contains(&milestone)
        {
            let key = entry.key(store, milestone.extension());
            write_json(store, &key, &entry.claim.cluster_id).await?;
            history = Self::read(store).await?;
        }
        let origin = history.origin_of(store_id);
        Ok(origin.is_none_or(RestoreEntry::may_act))
    }
}
