//! The only place that deletes segment objects, manifest pages, bundles and restore points.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt;
use object_store::path::Path;
use strandline_types::{ObjectKind, ObjectName, RemoteLogSegmentMetadata};
use thiserror::Error;

use super::schedule::is_unfinished;
use crate::store::{Caller, MANY_KEYS, ObjectError, RemoteStore, describe};
use crate::upload::PART_BYTES;

/// Keys of one call. Every store with bulk deletes takes this many in one request, so results line up with keys.
const KEYS_AT_ONCE: usize = 250;

/// The reason why an object of a released entry is still in the store.
#[derive(Clone, Debug, Error)]
#[doc(hidden)]
pub enum DeleteError {
    #[error("abort multipart upload {}: {}", .0, describe(.1))]
    Abort(Path, Arc<object_store::Error>),
    #[error("delete object {0}")]
    Delete(ObjectError),
}

fn failure(reason: String) -> object_store::Error {
    object_store::Error::Generic {
        store: "object store",
        source: reason.into(),
    }
}

/// The results of the leading keys, in their order; fewer than keys where a whole request has failed. A missing object
/// counts as deleted.
#[expect(clippy::disallowed_methods, reason = "the garbage collector")]
async fn delete_keys(store: &RemoteStore, keys: &[Path]) -> Vec<object_store::Result<()>> {
    let input = futures::stream::iter(keys.to_vec()).map(Ok).boxed();
    let mut responses = store.deletes.client().delete_stream(input);
    // For each result: a store without bulk deletes takes one request for each key.
    let limit = Caller::in_effect().limit_of(0).max(MANY_KEYS);
    let mut results = Vec::new();
    while results.len() < keys.len() {
        results.push(match tokio::time::timeout(limit, responses.next()).await {
            Ok(None) => break,
            Ok(Some(Ok(_) | Err(object_store::Error::NotFound { .. }))) => Ok(()),
            Ok(Some(Err(error))) => Err(error),
            Err(_) => {
                results.push(Err(failure(format!("no response within {limit:?}"))));
                break;
            }
        });
    }
    if results.len() < keys.len() && results.iter().all(Result::is_ok) {
        return vec![Err(failure("no result for some keys".into()))];
    }
    results
}

/// Deletes objects until the first error; returns their number.
pub(crate) async fn delete_all(store: &RemoteStore, keys: Vec<Path>) -> object_store::Result<u64> {
    for keys in keys.chunks(KEYS_AT_ONCE) {
        let results = delete_keys(store, keys).await;
        results.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(keys.len() as u64)
}

/// Deletes objects in batches, with one result for each. An object that the store refuses to delete
/// holds up no other.
pub async fn delete_objects(
    stores: &RemoteStore,
    objects: &[ObjectName],
) -> Vec<Result<(), ObjectError>> {
    let mut errors = BTreeMap::new();
    let mut by_store = BTreeMap::new();
    for (position, object) in objects.iter().enumerate() {
        match stores.locate(object) {
            Ok((store, key)) => {
                let (_, keys) = by_store.entry(&object.store).or_insert((store, Vec::new()));
                keys.push((position, object, key));
            }
            Err(error) => drop(errors.insert(position, error)),
        }
    }
    for (store, objects) in by_store.into_values() {
        for chunk in objects.chunks(KEYS_AT_ONCE) {
            let keys: Vec<_> = chunk.iter().map(|(.., key)| key.clone()).collect();
            let results = delete_keys(store, &keys).await;
            let last_error = results.iter().rev().find_map(|r| r.as_ref().err());
            for (index, (position, object, _)) in chunk.iter().enumerate() {
                let error = results.get(index).map_or(last_error, |r| r.as_ref().err());
                errors.extend(error.map(|error| (*position, ObjectError::of(object, error))));
            }
        }
    }
    let result = |position| errors.remove(&position).map_or(Ok(()), Err);
    (0..objects.len()).map(result).collect()
}

/// Deletes the objects and the unfinished multipart uploads of released entries, with one result for each entry.
#[doc(hidden)]
pub async fn delete_released(
    stores: &RemoteStore,
    entries: &[&RemoteLogSegmentMetadata],
) -> Vec<Result<(), DeleteError>> {
    let mut errors = BTreeMap::new();
    let mut owners = Vec::new();
    let mut objects = Vec::new();
    // One failure is enough to know that the store does not respond.
    let mut abort_error = None;
    for (position, entry) in entries.iter().enumerate() {
        for (extent, kind) in entry.extents().filter(|_| entry.bundle().is_none()) {
            let object = entry.object_of(extent, kind);
            if is_unfinished(entry)
                && let Ok((store, key)) = stores.locate(&object)
            {
                if abort_error.is_none() {
                    // The announced length of a Parquet file is that of its segment.
                    let is_parquet = kind == ObjectKind::Log && entry.id.format().is_parquet();
                    let aborted = if is_parquet || extent.length > PART_BYTES as u64 {
                        store.abort_uploads(&key).await.err()
                    } else {
                        store.remove_staged_files(&key).await.err()
                    };
                    abort_error = aborted.map(|error| DeleteError::Abort(key, Arc::new(error)));
                }
                errors.extend(abort_error.clone().map(|error| (position, error)));
            }
            owners.push(position);
            objects.push(object);
        }
    }
    for (position, result) in owners
        .into_iter()
        .zip(delete_objects(stores, &objects).await)
    {
        errors.extend(
            result
                .err()
                .map(|error| (position, DeleteError::Delete(error))),
        );
    }
    let result = |position| errors.remove(&position).map_or(Ok(()), Err);
    (0..entries.len()).map(result).collect()
}
