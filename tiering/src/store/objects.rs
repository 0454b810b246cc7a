//! Reads an object by its name, from whichever store has it.

use std::ops::Range;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt};
use strandline_types::ObjectName;
use thiserror::Error;

use super::{Caller, RemoteStore, describe, is_throttling, is_transient};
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

/// The reason why a broker cannot address an object.
#[derive(Debug, Error)]
#[doc(hidden)]
pub enum LocateError {
    #[error("{}", RemoteStore::unknown(.0))]
    UnknownStore(ObjectName),
    /// The spelling of the prefix at this place is not chosen yet.
    #[error("{0} has not responded since the start")]
    PrefixNotFound(String),
}

#[derive(Debug, Error)]
#[doc(hidden)]
pub enum HeadError {
    #[error(transparent)]
    Locate(#[from] LocateError),
    #[error("{}: {}", .0, describe(.1))]
    Store(ObjectName, Box<object_store::Error>),
}

impl RemoteStore {
    /// The store and the path of an object.
    pub fn locate(&self, object: &ObjectName) -> Result<(&Self, Path), ObjectError> {
        let store = self
            .store_of(object)
            .map_err(|error| ObjectError::Unreadable(object.clone(), error.to_string()))?;
        Ok((store, store.keys.object(&object.key)))
    }

    /// The URL by which other programs read the object with this key.
    pub(crate) fn url_of(&self, key: &str) -> String {
        let path = self.keys.object(key);
        if let Some(directory) = &self.directory {
            let absolute = std::path::absolute(directory);
            let directory = absolute.as_deref().unwrap_or(directory);
            return format!("file://{}", directory.join(path.as_ref()).display());
        }
        let (scheme, rest) = self.url.split_once("://").unwrap_or_default();
        let bucket = rest.split('/').next().unwrap_or_default();
        format!("{scheme}://{bucket}/{path}")
    }

    pub(crate) fn store_of(&self, object: &ObjectName) -> Result<&Self, LocateError> {
        let store = self
            .named(object.store.as_deref())
            .ok_or_else(|| LocateError::UnknownStore(object.clone()))?;
        store.require_prefix().map(|()| store)
    }

    /// The length of an object according to one HEAD request.
    pub(crate) async fn head_size(&self, object: &ObjectName) -> Result<u64, HeadError> {
        let store = self.store_of(object)?;
        match store.reads.head(&store.keys.object(&object.key)).await {
            Ok(head) => Ok(head.size),
            Err(error) => Err(HeadError::Store(object.clone(), Box::new(error))),
        }
    }

    /// The length of an object according to a GET of its first byte. A store responds to a HEAD
    /// even if it has archived the object, or may not decrypt it.
    pub(crate) async fn readable_size(&self, object: &ObjectName) -> Result<u64, HeadError> {
        let store = self.store_of(object)?;
        let path = store.keys.object(&object.key);
        let reading = async {
            let response = store.reads.get_opts(&path, first_byte()).await?;
            let size = response.meta.size;
            response.bytes().await.map(|_| size)
        };
        let error = match reading.await {
            Ok(size) => return Ok(size),
            Err(error) => error,
        };
        // An empty object has no first byte, and a directory reports that as any other error.
        let may_be_empty = !(store.policy.sees_attempts && is_transient(&error));
        if may_be_empty && self.head_size(object).await.is_ok_and(|size| size == 0) {
            return Ok(0);
        }
        Err(HeadError::Store(object.clone(), Box::new(error)))
    }
}

fn first_byte() -> GetOptions {
    GetOptions {
        range: Some((0..1).into()),
        ..GetOptions::default()
    }
}

/// A HEAD alone proves no loss, because a proxy may respond in place of the store. The response to a
/// ranged GET has a `Content-Range`, which such a page lacks.
pub async fn object_size(stores: &RemoteStore, object: &ObjectName) -> Result<u64, ObjectError> {
    let (store, path) = stores.locate(object)?;
    let failed = |error| ObjectError::of(object, &error);
    if store.reads.head(&path).await.map_err(failed)?.size == 0 {
        return Ok(0);
    }
    Ok(store
        .reads
        .get_opts(&path, first_byte())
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
    let limit = Caller::in_effect().limit_of(length.unwrap_or(PART_BYTES as u64));
    let reading = async { store.reads.get_opts(&path, options).await?.bytes().await };
    match tokio::time::timeout(limit, reading).await {
        Err(_) => Err(ObjectError::Unreadable(
            object.clone(),
            format!("no response within {limit:?}"),
        )),
        Ok(Ok(bytes)) if length.is_none_or(|length| length == bytes.len() as u64) => Ok(bytes),
        Ok(Ok(_)) => Err(ObjectError::Corrupt(object.clone())),
        Ok(Err(error)) if is_throttling(&describe(&error)) => Err(ObjectError::of(object, &error)),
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
