//! Lists, reads and deletes restore points and bundles. All lie in the store without an id.

use std::ops::Range;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt};
use strandline_metadata::recovery::RecoveryImage;
use strandline_types::ObjectName;
use thiserror::Error;

use super::base::BasePart;
use super::format::{BUNDLES, POINTS, PointKey, PointObject, RestorePoint, TailBundleId};
use super::tail::Run;
use crate::collector::delete_all;
use crate::crc32c;
use crate::marker::{MarkerError, failed};
use crate::store::{RemoteStore, describe, limit_of};
use crate::upload::PART_BYTES;

#[derive(Clone, Debug, Error)]
pub enum ObjectError {
    #[error("{0} is missing")]
    Missing(ObjectName),
    #[error("{0} is incomplete or corrupt")]
    Corrupt(ObjectName),
    /// Says nothing about the object's bytes: the store is down, denies access, or has archived it.
    #[error("{0}: {1}")]
    Unreadable(ObjectName, String),
}

impl ObjectError {
    pub fn of(object: &ObjectName, error: &object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { .. } => Self::Missing(object.clone()),
            error => Self::Unreadable(object.clone(), describe(error)),
        }
    }

    pub fn is_loss(&self) -> bool {
        !matches!(self, Self::Unreadable(..))
    }
}

impl RemoteStore {
    /// The store and the path of an object.
    pub fn locate(&self, object: &ObjectName) -> Result<(&Self, Path), ObjectError> {
        let store = self
            .named(object.store.as_deref())
            .ok_or_else(|| Self::unknown(object));
        let located = store.and_then(|store| {
            store
                .require_prefix()
                .map(|()| (store, store.keys.object(&object.key)))
        });
        located.map_err(|reason| ObjectError::Unreadable(object.clone(), reason))
    }
}

/// Oldest first.
pub async fn list_points(store: &RemoteStore) -> Result<Vec<PointKey>, MarkerError> {
    list(store, POINTS, PointKey::parse).await
}

pub async fn list_tail_bundles(store: &RemoteStore) -> Result<Vec<TailBundleId>, MarkerError> {
    list(store, BUNDLES, TailBundleId::parse).await
}

/// The bytes of all restore points, and of all their bundles.
pub async fn stored_bytes(store: &RemoteStore) -> Result<(u64, u64), MarkerError> {
    let sum = async |prefix: Path| {
        store
            .reads
            .list(Some(&prefix))
            .try_fold(0, async |sum, object| Ok(object.size.saturating_add(sum)))
            .await
            .map_err(|e| failed(&prefix, e))
    };
    Ok((
        sum(store.keys.named(POINTS)).await?,
        sum(store.keys.named(BUNDLES)).await?,
    ))
}

async fn list<T: Ord>(
    store: &RemoteStore,
    folder: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, MarkerError> {
    let (prefix, mut found) = (store.keys.named(folder), Vec::new());
    let mut objects = store.reads.list(Some(&prefix));
    while let Some(object) = objects.try_next().await.map_err(|e| failed(&prefix, e))? {
        found.extend(
            store
                .keys
                .key_of(&object.location)
                .and_then(|key| parse(&key)),
        );
    }
    found.sort_unstable();
    Ok(found)
}

/// A HEAD alone proves no loss, because a proxy may respond in place of the store. The response to a
/// ranged GET has a `Content-Range`, which such a page lacks.
pub async fn object_size(stores: &RemoteStore, object: &ObjectName) -> Result<u64, ObjectError> {
    let (store, path) = stores.locate(object)?;
    let failed = |error| ObjectError::of(object, &error);
    if store.reads.head(&path).await.map_err(failed)?.size == 0 {
        return Ok(0);
    }
    let first_byte = GetOptions {
        range: Some((0..1).into()),
        ..GetOptions::default()
    };
    Ok(store
        .reads
        .get_opts(&path, first_byte)
        .await
        .map_err(failed)?
        .meta
        .size)
}

/// Reads a range of an object, or all of it. A range beyond the end is corrupt.
pub async fn read_range(
    stores: &RemoteStore,
    object: &ObjectName,
    range: Option<Range<u64>>,
) -> Result<Bytes, ObjectError> {
    let (store, path) = stores.locate(object)?;
    let length = range
        .as_ref()
        .map(|range| range.end.saturating_sub(range.start));
    if length == Some(0) {
        return Ok(Bytes::new());
    }
    let options = GetOptions {
        range: range.clone().map(Into::into),
        ..GetOptions::default()
    };
    let limit = limit_of(length.unwrap_or(PART_BYTES as u64));
    let reading = async { store.reads.get_opts(&path, options).await?.bytes().await };
    match tokio::time::timeout(limit, reading).await {
        Err(_) => Err(ObjectError::Unreadable(
            object.clone(),
            format!("no response within {limit:?}"),
        )),
        Ok(Ok(bytes)) if length.is_none_or(|length| length == bytes.len() as u64) => Ok(bytes),
        Ok(Ok(_)) => Err(ObjectError::Corrupt(object.clone())),
        Ok(Err(error)) => match range {
            Some(range)
                if object_size(stores, object)
                    .await
                    .is_ok_and(|size| size < range.end) =>
            {
                Err(ObjectError::Corrupt(object.clone()))
            }
            _ => Err(ObjectError::of(object, &error)),
        },
    }
}

/// Bytes count as corrupt only at the second read, because the network may have changed them.
pub(crate) async fn read_checked<T>(
    store: &RemoteStore,
    object: ObjectName,
    range: Option<Range<u64>>,
    check: impl Fn(Bytes) -> Option<T>,
) -> Result<T, ObjectError> {
    for _ in 0..2 {
        if let Some(checked) = check(read_range(store, &object, range.clone()).await?) {
            return Ok(checked);
        }
    }
    Err(ObjectError::Corrupt(object))
}

/// The restore point with its whole image.
pub async fn read_point(
    store: &RemoteStore,
    key: PointKey,
) -> Result<(PointObject, RestorePoint), ObjectError> {
    let (object, point) = read_point_object(store, key).await?;
    Ok((object, read_base(store, point).await?))
}

/// Makes the image of a restore point whole.
#[doc(hidden)]
pub async fn read_base(
    store: &RemoteStore,
    mut point: RestorePoint,
) -> Result<RestorePoint, ObjectError> {
    let mut parts = Vec::new();
    for part in point.base() {
        let mut read = Err(ObjectError::Corrupt(point.key.object()));
        for copy in &part.copies {
            // A copy that cannot be read now may be intact.
            read = match (read_base_copy(store, &part, *copy).await, read) {
                (Err(_), Err(error)) if !error.is_loss() => Err(error),
                (next, _) => next,
            };
            if read.is_ok() {
                break;
            }
        }
        parts.push(read?);
    }
    point.join_base(&parts);
    Ok(point)
}

pub async fn read_base_copy(
    store: &RemoteStore,
    part: &BasePart,
    copy: TailBundleId,
) -> Result<Bytes, ObjectError> {
    let check = |bytes: Bytes| part.is_intact(&bytes).then_some(bytes);
    read_checked(store, copy.object(), None, check).await
}

/// As [`read_point`], with one request. The image may lack its base.
pub async fn read_point_object(
    store: &RemoteStore,
    key: PointKey,
) -> Result<(PointObject, RestorePoint), ObjectError> {
    read_checked(store, key.object(), None, |bytes| {
        PointObject::decode(key, &bytes)
    })
    .await
}

pub async fn read_run(store: &RemoteStore, run: Run) -> Result<Bytes, ObjectError> {
    read_checked(store, run.bundle.object(), Some(run.range()), |bytes| {
        (crc32c(&bytes) == run.crc32c).then_some(bytes)
    })
    .await
}

/// Removes the files that a kill has left of restore points and tail bundles in a directory.
pub async fn remove_staged_points(
    store: &RemoteStore,
    recovery: &RecoveryImage,
) -> Result<(), MarkerError> {
    for folder in [POINTS, BUNDLES].map(|folder| store.keys.named(folder)) {
        let failed = |error| failed(&folder, error);
        for upload in store.staged_files(&folder).await.map_err(failed)? {
            let key = store.keys.key_of(&upload.key).unwrap_or_default();
            let point = PointKey::parse(&key)
                .map(|key| key.id)
                .or(TailBundleId::parse(&key).map(|id| id.point));
            if point.is_some_and(|id| id <= recovery.state.last_id && !recovery.is_started(id)) {
                store.abort_upload(&upload).await.map_err(failed)?;
            }
        }
    }
    Ok(())
}

pub async fn delete_points(store: &RemoteStore, keys: &[PointKey]) -> Result<(), MarkerError> {
    delete_in_folder(store, POINTS, keys.iter().map(|key| key.object())).await
}

pub(crate) async fn delete_in_folder(
    store: &RemoteStore,
    folder: &str,
    objects: impl Iterator<Item = ObjectName>,
) -> Result<(), MarkerError> {
    let paths = objects.map(|object| store.keys.object(&object.key));
    let deleted = delete_all(store, paths.collect()).await.map(drop);
    deleted.map_err(|error| failed(&store.keys.named(folder), error))
}
