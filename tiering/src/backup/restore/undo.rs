//! Gives the prefixes back to the cluster that had them before the last restore. Deletes nothing.
//!
//! | last step before a crash | left behind | the next run |
//! |---|---|---|
//! | undo announced | a restored cluster that reaches no further milestone | continues, or withdraws |
//! | undo decided | the same, and a branch that restores ignore | continues |
//! | marker written | both clusters are refused | continues |
//! | generation written | nothing | undoes the restore before this one, if there is one |

use strandline_types::Generation;
use thiserror::Error;

use super::{Milestone, RestoreEntry, RestoreHistory, StoreHandover};
use crate::marker::{MarkerError, Marks, read_marks, write_generation, write_marker};
use crate::ownership::restore_history::UndoState;
use crate::store::RemoteStore;

const MAX_ROUNDS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UndoMode {
    /// Writes nothing.
    DryRun,
    /// Fails if anything may be lost.
    Safe,
    AcceptLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UndoLoss {
    #[error("the restored cluster has accepted records, which the old cluster will not have")]
    Records,
    #[error("the restore is finished, so objects that the old cluster needs may be deleted")]
    Objects,
    #[error(
        "the restored cluster has run, and may have accepted records or deleted objects: a salvage and an earlier release leave no trace of that"
    )]
    Unknown,
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UndoError {
    #[error("no restore holds this prefix, so there is nothing to undo")]
    NoRestore,
    #[error("the prefix had no owner before the restore, so it cannot be given back")]
    NoOwner,
    #[error("the restore was made with other stores; give the settings of the restored cluster")]
    OtherStores,
    #[error("nothing was changed, because {}. --force undoes the restore in spite of this", sentence(.0))]
    Loss(Vec<UndoLoss>),
    #[error("other restores keep taking the prefix; stop them, and run the undo again")]
    Contended,
    #[error("strandline.remote.store.url: {0}")]
    Marker(#[from] MarkerError),
}

fn sentence(losses: &[UndoLoss]) -> String {
    let parts: Vec<_> = losses.iter().map(ToString::to_string).collect();
    parts.join("; and ")
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Undo {
    /// The cluster that gets the prefix back.
    pub cluster_id: String,
    pub fenced_cluster_id: String,
    pub losses: Vec<UndoLoss>,
    /// An earlier run has decided this undo, so the losses no longer stop it.
    #[doc(hidden)]
    pub is_resumed: bool,
}

impl Undo {
    fn new(first: &RestoreEntry, last: &RestoreEntry, losses: Vec<UndoLoss>) -> Self {
        Self {
            cluster_id: last.previous_cluster().unwrap_or_default().to_owned(),
            fenced_cluster_id: first.claim.cluster_id.clone(),
            losses,
            is_resumed: first.is_undone(),
        }
    }
}

pub async fn undo_restore(stores: &RemoteStore, mode: UndoMode) -> Result<Undo, UndoError> {
    let (entry, losses) = find_holder(stores).await?;
    if mode == UndoMode::DryRun {
        return Ok(Undo::new(&entry, &entry, losses));
    }
    let mut holder = entry.clone();
    if mode == UndoMode::Safe {
        announce(stores, &mut holder, losses.clone()).await?;
    }
    for _ in 0..MAX_ROUNDS {
        holder.set_undo(stores, UndoState::Decided).await?;
        for ((_, store), handover) in stores.all().zip(&holder.claim.stores) {
            give_back(store, handover).await?;
        }
        holder = match next_holder(stores, &holder).await {
            Ok(next) => next,
            Err(UndoError::Marker(error)) => return Err(error.into()),
            Err(_) => return Ok(Undo::new(&entry, &holder, losses)),
        };
    }
    Err(UndoError::Contended)
}

/// Fails unless the restored cluster has reached no milestone, and can reach none any more.
async fn announce(
    stores: &RemoteStore,
    entry: &mut RestoreEntry,
    mut losses: Vec<UndoLoss>,
) -> Result<(), UndoError> {
    if entry.is_undone() {
        return Ok(());
    }
    let mut holder = entry.clone();
    if losses.is_empty() {
        entry.set_undo(stores, UndoState::Announced).await?;
        (holder, losses) = find_holder(stores).await?;
    }
    let error = if holder.claim != entry.claim {
        UndoError::NoRestore
    } else if !losses.is_empty() {
        UndoError::Loss(losses)
    } else {
        return Ok(());
    };
    entry.set_undo(stores, UndoState::Withdrawn).await?;
    Err(error)
}

/// The returned marks may be those of a cluster that was undone, or of a restore that never wrote its marker.
async fn next_holder(
    stores: &RemoteStore,
    undone: &RestoreEntry,
) -> Result<RestoreEntry, UndoError> {
    let (mut next, losses) = find_holder(stores).await?;
    let is_leftover = losses.is_empty() && next.previous_cluster() == undone.previous_cluster();
    if !next.is_undone() && !is_leftover {
        return Err(UndoError::NoRestore);
    }
    announce(stores, &mut next, losses).await?;
    Ok(next)
}

async fn find_holder(stores: &RemoteStore) -> Result<(RestoreEntry, Vec<UndoLoss>), UndoError> {
    let mut marks = Vec::new();
    for (_, store) in stores.all() {
        marks.push(read_marks(store).await?);
    }
    let holds = |entry: &RestoreEntry| {
        let mut handovers = entry.claim.stores.iter().zip(&marks);
        handovers.any(|(handover, marks)| handover.holds(marks))
    };
    let entries = RestoreHistory::read(stores).await?.entries;
    let entry = entries.into_iter().rfind(holds);
    let entry = entry.ok_or(UndoError::NoRestore)?;
    let claimed = entry.claim.stores.iter().map(|one| one.store.as_deref());
    if !stores.all().map(|(id, _)| id).eq(claimed) {
        return Err(UndoError::OtherStores);
    }
    entry.previous_cluster().ok_or(UndoError::NoOwner)?;
    let losses = losses(&entry, &marks);
    Ok((entry, losses))
}

fn losses(entry: &RestoreEntry, marks: &[Marks]) -> Vec<UndoLoss> {
    let reached = entry.milestones.iter().map(|milestone| match milestone {
        Milestone::Written => UndoLoss::Records,
        Milestone::Finished => UndoLoss::Objects,
    });
    let mut handovers = entry.claim.stores.iter().zip(marks);
    let has_run = handovers.any(|(own, marks)| marks.generation.number > own.generation().number);
    let unknown = (has_run && !entry.has_milestones).then_some(UndoLoss::Unknown);
    reached.chain(unknown).collect()
}

/// The marker comes first: beside its own marker, the restored cluster would replace an older generation.
async fn give_back(store: &RemoteStore, handover: &StoreHandover) -> Result<(), MarkerError> {
    let Some(marker) = &handover.previous_marker else {
        return Ok(());
    };
    write_marker(store, marker).await?;
    let generation = Generation {
        number: handover.previous_generation,
        id: handover.previous_generation_id,
    };
    write_generation(store, generation).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use object_store::ObjectStore;
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};
    use uuid::Uuid;

    use super::*;
    use crate::backup::restore::RestoreClaim;
    use crate::marker::StoreMarker;

    fn client(bucket: &Arc<InMemory>, random: &mut SmallRng) -> RemoteStore {
        let mut delay = || Duration::from_millis(random.random_range(1..40));
        let config = ThrottleConfig {
            wait_get_per_call: delay(),
            wait_list_per_call: delay(),
            wait_put_per_call: delay(),
            ..ThrottleConfig::default()
        };
        let store: Arc<dyn ObjectStore> = Arc::new(ThrottledStore::new(bucket.clone(), config));
        RemoteStore::over(store.clone(), store, "", "memory".into(), Arc::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_safe_undo_and_the_first_record_never_both_succeed() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..500 {
            let mut random = SmallRng::seed_from_u64(seed);
            let bucket = Arc::new(InMemory::new());
            let [operator, broker] = [(); 2].map(|()| client(&bucket, &mut random));
            let old = StoreMarker::new("old".into(), Uuid::from_u128(1));
            write_marker(&operator, &old).await.unwrap();
            let before = read_marks(&operator).await.unwrap();
            let mut entry = RestoreEntry::from(RestoreClaim {
                id: Uuid::from_u128(2),
                number: 1,
                cluster_id: "new".into(),
                node_id: 1,
                stores: vec![StoreHandover::new(None, before.clone())],
            });
            entry.has_milestones = true;
            entry.write(&operator).await.unwrap();
            entry.claim.take_prefixes(&operator).await.unwrap();
            let store_id = entry.claim.stores[0].store_id;
            let reach = || RestoreHistory::reach(&broker, store_id, Milestone::Written);
            let producing = async {
                tokio::time::sleep(Duration::from_millis(random.random_range(0..100))).await;
                reach().await.unwrap()
            };
            let (undone, is_written) =
                tokio::join!(undo_restore(&operator, UndoMode::Safe), producing);
            assert!(!(undone.is_ok() && is_written), "seed {seed}");
            // After the race, exactly one cluster can continue.
            assert_eq!(
                read_marks(&operator).await.unwrap() == before,
                undone.is_ok()
            );
            assert_eq!(reach().await.unwrap(), undone.is_err());
            outcomes.insert((undone.is_ok(), is_written));
        }
        assert_eq!(outcomes.len(), 3);
    }
}
