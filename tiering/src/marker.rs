//! The marker of a bucket prefix: one small object names the cluster and the store that own the prefix.
//!
//! `<prefix>/strandline-store.json`: `{"format":1,"cluster_id":"…","store_id":"…"}`. A cluster writes the marker where
//! there is none and no foreign object, and never over another cluster's marker. Two clusters that start on an empty
//! prefix at the same moment may both write the marker; the last write stands, and the other cluster finds the foreign
//! marker when it looks again.
//!
//! The marker never changes. `<prefix>/strandline-generation.json` lies beside it at level 3:
//! `{"format":1,"number":7,"id":"…"}`. [`crate::ownership`] decides when either is written.

use std::collections::BTreeMap;

use object_store::{ObjectStoreExt, path::Path};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_types::{Generation, ObjectKey};
use thiserror::Error;
use uuid::Uuid;

use crate::keys::{POINTS, PointKey};
use crate::ownership::restore_history::{RestoreHistory, branch_of};
use crate::store::{RemoteStore, describe, is_transient, one_line};
use futures::TryStreamExt;

pub use crate::released::look_around;

pub(crate) const MARKER_NAME: &str = "strandline-store.json";
pub(crate) const GENERATION_NAME: &str = "strandline-generation.json";
const FORMAT: u32 = 1;
/// A marker is no larger than this.
const MAX_BYTES: u64 = 64 << 10;
const MAX_LISTENERS: usize = 32;
const MAX_HOST_BYTES: usize = 255;
/// No cluster reaches a higher generation, and the next one must fit.
const MAX_GENERATION: u64 = 1 << 62;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMarker {
    pub format: u32,
    pub cluster_id: String,
    pub store_id: Uuid,
}

#[derive(Debug, Error)]
pub enum MarkerError {
    #[error("{key}: {}", describe(source))]
    Store {
        key: String,
        source: object_store::Error,
    },
    #[error("{key} is not a valid store marker: {reason}")]
    Damaged { key: String, reason: String },
}

impl MarkerError {
    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Store { source, .. } if is_transient(source))
    }
}

/// The contents of a prefix that has no marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmarked {
    Empty,
    /// Segments that the cluster knows.
    Known,
    /// Segments, and the cluster knows none of them.
    Foreign,
}

/// The two objects that tie a prefix to a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    pub marker: Option<StoreMarker>,
    /// Number 0 where the object is missing.
    pub generation: Generation,
}

/// The summary of a listing of all segment objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listing {
    pub objects: u64,
    pub contents: Unmarked,
    /// The highest upload number in a key.
    pub newest_upload: u64,
}

impl Listing {
    pub const EMPTY: Self = Self {
        objects: 0,
        contents: Unmarked::Empty,
        newest_upload: 0,
    };

    /// Counts one object.
    pub fn add(&mut self, key: &ObjectKey, is_known: impl Fn(&ObjectKey) -> bool) {
        self.objects = self.objects.saturating_add(1);
        self.newest_upload = self.newest_upload.max(key.id.upload_number());
        self.contents = if self.contents == Unmarked::Known || is_known(key) {
            Unmarked::Known
        } else {
            Unmarked::Foreign
        };
    }
}

#[derive(Serialize, Deserialize)]
struct GenerationObject {
    format: u32,
    number: u64,
    id: Uuid,
    /// From level 4 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    listeners: Vec<OwnerListener>,
}

/// An address at which a restore looks for the owner of the prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OwnerListener {
    pub host: String,
    pub port: u16,
    pub security_protocol: String,
}

impl OwnerListener {
    /// The listeners of the first brokers.
    pub fn of(image: &ClusterImage) -> Vec<Self> {
        let all = image.brokers.values().flat_map(|broker| &broker.listeners);
        all.filter(|listener| listener.host.len() <= MAX_HOST_BYTES)
            .take(MAX_LISTENERS)
            .map(|listener| Self {
                host: listener.host.clone(),
                port: listener.port,
                security_protocol: listener.security_protocol.clone(),
            })
            .collect()
    }
}

impl StoreMarker {
    pub fn new(cluster_id: String, store_id: Uuid) -> Self {
        Self {
            format: FORMAT,
            cluster_id,
            store_id,
        }
    }
}

/// Reads the marker; `None` where there is none.
pub async fn read_marker(store: &RemoteStore) -> Result<Option<StoreMarker>, MarkerError> {
    let key = store.keys.named(MARKER_NAME);
    let Some(marker) = read_json::<StoreMarker>(store, &key).await? else {
        return Ok(None);
    };
    if one_line(&marker.cluster_id) != marker.cluster_id {
        return Err(corrupt(&key, "its cluster id is none"));
    }
    if marker.format != FORMAT {
        return Err(corrupt(&key, format!("format {}", marker.format)));
    }
    Ok(Some(marker))
}

/// Reads the marker and the generation side by side.
pub async fn read_marks(store: &RemoteStore) -> Result<Marks, MarkerError> {
    let (marker, generation) = futures::try_join!(read_marker(store), read_generation(store))?;
    Ok(Marks { marker, generation })
}

async fn read_generation(store: &RemoteStore) -> Result<Generation, MarkerError> {
    let key = store.keys.named(GENERATION_NAME);
    match read_json(store, &key).await? {
        None => Ok(Generation::default()),
        Some(GenerationObject { format, .. }) if format != FORMAT => {
            Err(corrupt(&key, format!("format {format}")))
        }
        Some(GenerationObject { number, .. }) if number > MAX_GENERATION => {
            Err(corrupt(&key, format!("generation {number}")))
        }
        Some(GenerationObject { number, id, .. }) => Ok(Generation { number, id }),
    }
}

pub async fn write_marker(store: &RemoteStore, marker: &StoreMarker) -> Result<(), MarkerError> {
    write_json(store, &store.keys.named(MARKER_NAME), marker).await
}

/// The listeners that the owner had at its last generation.
pub async fn read_owner_listeners(store: &RemoteStore) -> Result<Vec<OwnerListener>, MarkerError> {
    let object = read_json::<GenerationObject>(store, &store.keys.named(GENERATION_NAME)).await?;
    let listeners = object.into_iter().flat_map(|object| object.listeners);
    Ok(listeners.take(MAX_LISTENERS).collect())
}

/// Overwrites the generation. The quorum must have committed it.
pub async fn write_generation(
    store: &RemoteStore,
    generation: Generation,
) -> Result<(), MarkerError> {
    write_generation_with(store, generation, Vec::new()).await
}

/// As [`write_generation`], with the listeners of the owner.
pub async fn write_generation_with(
    store: &RemoteStore,
    Generation { number, id }: Generation,
    listeners: Vec<OwnerListener>,
) -> Result<(), MarkerError> {
    let object = GenerationObject {
        format: FORMAT,
        number,
        id,
        listeners,
    };
    write_json(store, &store.keys.named(GENERATION_NAME), &object).await
}

/// Lists all segment objects of the prefix: one request for each 1000.
pub async fn list_prefix(
    store: &RemoteStore,
    is_known: impl Fn(&ObjectKey) -> bool,
) -> Result<Listing, MarkerError> {
    let prefix = store.keys.all_segments();
    let mut objects = store.reads.list(Some(&prefix));
    let mut listing = Listing::EMPTY;
    let mut newest = BTreeMap::new();
    let mut note = |upload: u64| {
        let of_branch: &mut u64 = newest.entry(branch_of(upload)).or_default();
        *of_branch = upload.max(*of_branch);
    };
    while let Some(object) = objects.try_next().await.map_err(|e| failed(&prefix, e))? {
        if let Some(key) = store.keys.parse_upload(&object.location) {
            listing.add(&key, &is_known);
            note(key.id.upload_number());
        }
    }
    for point in list_folder(store, POINTS, PointKey::parse).await? {
        note(point.id);
    }
    // The uploads of a restore that was undone are no sign of a rollback.
    if newest.keys().any(|branch| *branch > 0) {
        let history = RestoreHistory::read(store).await?;
        newest.retain(|branch, _| !history.is_undone(*branch));
    }
    listing.newest_upload = newest.into_values().max().unwrap_or(0);
    Ok(listing)
}

/// The objects of a folder whose keys `parse` accepts, sorted.
pub(crate) async fn list_folder<T: Ord>(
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

pub(crate) async fn read_json<T: DeserializeOwned>(
    store: &RemoteStore,
    key: &Path,
) -> Result<Option<T>, MarkerError> {
    let found = match store.reads.get(key).await {
        Ok(found) => found,
        Err(object_store::Error::NotFound { .. }) => return Ok(None),
        Err(error) => return Err(failed(key, error)),
    };
    if found.meta.size > MAX_BYTES {
        return Err(corrupt(key, format!("{} bytes", found.meta.size)));
    }
    let bytes = found.bytes().await.map_err(|e| failed(key, e))?;
    let parsed = serde_json::from_slice(&bytes);
    parsed.map(Some).map_err(|e| corrupt(key, e.to_string()))
}

pub(crate) async fn write_json(
    store: &RemoteStore,
    key: &Path,
    value: &impl Serialize,
) -> Result<(), MarkerError> {
    let text = serde_json::to_vec(value).map_err(|e| corrupt(key, e.to_string()))?;
    let put = store.put_small(key, text.into()).await;
    put.map_err(|e| failed(key, e))
}

pub(crate) fn failed(key: &Path, source: object_store::Error) -> MarkerError {
    let key = key.to_string();
    MarkerError::Store { key, source }
}

fn corrupt(key: &Path, reason: impl Into<String>) -> MarkerError {
    MarkerError::Damaged {
        key: key.to_string(),
        reason: reason.into(),
    }
}
