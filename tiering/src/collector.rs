//! Deletes objects from the bucket, and empties the prefix of a deleted topic. Objects that no
//! record names are the subject of [`crate::orphans`].

mod delete;
mod schedule;

use std::collections::{BTreeMap, HashSet};
use std::time::SystemTime;

use futures::future::ready;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use strandline_types::{ObjectName, TopicId};
use thiserror::Error;

use crate::keys::RELAY;
use crate::store::{RemoteStore, describe};
pub(crate) use delete::delete_all;
pub use delete::delete_objects;
#[doc(hidden)]
pub use delete::{DeleteError, delete_released};
pub use schedule::{Collector, Garbage, LINGER_MS, collecting_broker};

pub use crate::released::{
    Orphan, Orphans, SweepError, SweepMode, SweepReport, SweepRules, delete_bundle, delete_entries,
    find_orphans, remove_orphans,
};

/// The keys of a deleted topic that are in memory at a time.
const LISTED_AT_ONCE: usize = 10_000;

/// Why a deleted topic's data is still there.
#[derive(Debug, Error)]
pub enum PurgeError {
    #[error("{}", describe(.0))]
    Store(#[from] object_store::Error),
    #[error("the store says that {key} is deleted, and lists it still")]
    StillThere { key: String },
    #[error("{0}")]
    UnknownStore(String),
}

/// Removes everything under a deleted topic's prefix that no topic which exists names, unfinished uploads too, and what the topic has
/// left elsewhere; returns how many objects there were. A call that is cancelled leaves less for the next.
pub async fn purge_topic(
    store: &RemoteStore,
    topic: TopicId,
    left: Vec<ObjectName>,
    is_shared: impl Fn(&ObjectName) -> bool,
) -> Result<u64, PurgeError> {
    let mut purged = 0;
    let mut by_store: BTreeMap<Option<&str>, (&RemoteStore, Vec<Path>)> = BTreeMap::new();
    for object in left.iter().filter(|object| !is_shared(object)) {
        let id = object.store.as_deref();
        let of = store.named(id);
        let of = of.ok_or_else(|| PurgeError::UnknownStore(RemoteStore::unknown(object)))?;
        let (_, keys) = by_store.entry(id).or_insert((of, Vec::new()));
        keys.push(of.keys.object(&object.key));
    }
    for (of, keys) in by_store.into_values() {
        purged += delete_all(of, keys).await?;
    }
    for (id, store) in store.all() {
        let prefix = store.keys.topic(topic);
        let stays = |object: &Path| {
            let name = store.keys.key_of(object).map(|key| ObjectName {
                store: id.map(str::to_owned),
                key,
            });
            name.is_some_and(|name| is_shared(&name))
        };
        let mut deleted = HashSet::new();
        // Listed again until nothing is left: an upload may have been finishing while the first listing ran.
        loop {
            store.abort_uploads(&prefix).await?;
            let listed = store.reads.list(Some(&prefix));
            let keys = listed.map_ok(|object| object.location);
            let keys = keys.try_filter(|key| ready(!stays(key)));
            let objects: Vec<Path> = keys.take(LISTED_AT_ONCE).try_collect().await?;
            if objects.is_empty() {
                break;
            }
            // Each round deletes something new, or it is the last.
            if let Some(key) = objects.iter().find(|key| deleted.contains(*key)) {
                return Err(PurgeError::StillThere {
                    key: key.to_string(),
                });
            }
            purged += delete_all(store, objects.clone()).await?;
            deleted = objects.into_iter().collect();
        }
    }
    Ok(purged)
}

/// Deletes the relay objects that were written before `limit`. Returns whether the store had any.
/// `confirm` is awaited before the first deletion, and its failure prevents all of them.
pub async fn delete_relay_objects<E: From<PurgeError>>(
    store: &RemoteStore,
    limit: SystemTime,
    confirm: impl Future<Output = Result<(), E>>,
) -> Result<bool, E> {
    let mut objects = store.reads.list(Some(&store.keys.named(RELAY))).fuse();
    let (mut had_any, mut confirm) = (false, Some(confirm));
    loop {
        // `try_chunks` would reserve megabytes in every round, which fragments the heap.
        let page = objects.by_ref().take(LISTED_AT_ONCE).try_collect();
        let page: Vec<_> = page.await.map_err(PurgeError::from)?;
        if page.is_empty() {
            return Ok(had_any);
        }
        had_any = true;
        let old: Vec<_> = page
            .into_iter()
            .filter(|object| SystemTime::from(object.last_modified) < limit)
            .map(|object| object.location)
            .collect();
        if let Some(confirm) = confirm.take_if(|_| !old.is_empty()) {
            confirm.await?;
        }
        delete_all(store, old).await.map_err(PurgeError::from)?;
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::ObjectKind;

    use super::*;
    use crate::orphans::tests::store_with;
    use crate::planner::tests::remote_segment;

    #[tokio::test]
    async fn a_deleted_topics_prefix_is_emptied_but_for_what_others_name() {
        let (store, _) = store_with(5).await;
        let segment = remote_segment(3, 4);
        let topic = segment.partition.topic_id;
        let log = segment.key(ObjectKind::Log);
        let purged = purge_topic(&store, topic, Vec::new(), |name| name.key == log).await;
        assert_eq!(purged.unwrap(), 9);
        assert_eq!(
            purge_topic(&store, topic, Vec::new(), |_| false)
                .await
                .unwrap(),
            1
        );
        assert_eq!(
            purge_topic(&store, topic, Vec::new(), |_| false)
                .await
                .unwrap(),
            0
        );
    }
}
