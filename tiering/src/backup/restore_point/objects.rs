//! Lists, reads and deletes restore points and bundles. All lie in the store without an id.

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use strandline_metadata::recovery::RecoveryImage;
use strandline_types::ObjectName;

use super::base::BasePart;
use super::format::{PointObject, RestorePoint, TailBundleId};
use super::tail::Run;
use crate::collector::delete_all;
use crate::crc32c;
use crate::keys::{BUNDLES, POINTS, PointKey};
use crate::marker::{MarkerError, failed, list_folder};
use crate::store::{ObjectError, RemoteStore, read_checked};

/// Oldest first.
pub async fn list_points(store: &RemoteStore) -> Result<Vec<PointKey>, MarkerError> {
    list_folder(store, POINTS, PointKey::parse).await
}

pub async fn list_tail_bundles(store: &RemoteStore) -> Result<Vec<TailBundleId>, MarkerError> {
    list_folder(store, BUNDLES, TailBundleId::parse).await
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
