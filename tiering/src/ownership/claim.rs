//! The claim of a restore: `<prefix>/restores/<id>.json` in the store without an id.
//!
//! A restore writes its claim and then reads all claims. Of two restores at once, at least one finds
//! the other and stops, so no conditional PUT is needed. Claims are never deleted. They count the
//! restores, and keep the markers that were replaced.

use serde::{Deserialize, Serialize};
use strandline_types::Generation;
use uuid::Uuid;

use super::restore_history::{RestoreEntry, RestoreHistory};
use crate::marker::{MarkerError, Marks, StoreMarker, write_generation, write_marker};
use crate::store::RemoteStore;

/// The new cluster takes any generation that the old one may still write for a delayed write.
const GENERATION_SKIP: u64 = 1 << 32;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreClaim {
    pub id: Uuid,
    /// Above that of every earlier claim; the first is 1.
    pub number: u32,
    pub cluster_id: String,
    /// The node whose directories the restore prepares, for messages.
    pub node_id: i32,
    pub stores: Vec<StoreHandover>,
}

/// The marks of one store before and after a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHandover {
    pub store: Option<String>,
    pub store_id: Uuid,
    pub previous_marker: Option<StoreMarker>,
    pub previous_generation: u64,
    pub previous_generation_id: Uuid,
}

impl StoreHandover {
    pub fn new(store: Option<&str>, previous: Marks) -> Self {
        Self {
            store: store.map(str::to_owned),
            store_id: Uuid::new_v4(),
            previous_marker: previous.marker,
            previous_generation: previous.generation.number,
            previous_generation_id: previous.generation.id,
        }
    }

    /// Whether the restore has replaced any of the marks, and nobody has replaced them since.
    pub(crate) fn holds(&self, marks: &Marks) -> bool {
        let marker = marks.marker.as_ref();
        marker.is_some_and(|marker| marker.store_id == self.store_id)
            || marks.marker == self.previous_marker
                && marks.generation.number >= self.generation().number
    }

    /// The first generation of the new cluster.
    pub fn generation(&self) -> Generation {
        Generation {
            number: self.previous_generation.saturating_add(GENERATION_SKIP),
            id: self.store_id,
        }
    }
}

impl RestoreClaim {
    /// Returns the claim of a restore that began at the same time or later, if there is one.
    pub async fn find_rival(&self, store: &RemoteStore) -> Result<Option<Self>, MarkerError> {
        let mut all = read_claims(store).await?.into_iter();
        Ok(all.find(|other| other.id != self.id && other.number >= self.number))
    }

    pub async fn write(&self, store: &RemoteStore) -> Result<(), MarkerError> {
        RestoreEntry::from(self.clone()).write(store).await
    }

    /// Gives the prefixes to the new cluster. The generation comes first, because a cluster repairs
    /// a marker beside its own generation.
    pub async fn take_prefixes(&self, stores: &RemoteStore) -> Result<(), MarkerError> {
        for ((_, store), handover) in stores.all().zip(&self.stores) {
            write_generation(store, handover.generation()).await?;
            write_marker(
                store,
                &StoreMarker::new(self.cluster_id.clone(), handover.store_id),
            )
            .await?;
        }
        Ok(())
    }

    /// Whether no broker has started since this restore, judged by the marks that a later one has found.
    pub fn is_unused(&self, found: &[StoreHandover]) -> bool {
        let first = self.stores.first().zip(found.first());
        first.is_some_and(|(own, found)| found.previous_generation <= own.generation().number)
    }
}

pub async fn read_claims(store: &RemoteStore) -> Result<Vec<RestoreClaim>, MarkerError> {
    let history = RestoreHistory::read(store).await?;
    Ok(history.entries.into_iter().map(|one| one.claim).collect())
}
