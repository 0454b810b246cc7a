//! Loads chunks, side objects and manifest pages from the bucket, and checks them.
//!
//! One corrupt response proves nothing about the object: the network may have flipped a bit, or a
//! proxy may have truncated the body. So the bytes are fetched again, and then with another
//! [`RetryStrategy`]. An object counts as corrupt only if every attempt fails its check.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore};
use strandline_types::{ObjectKind, ObjectName, RemoteLogSegmentMetadata};

use super::{FetchError, Inner};
use crate::manifest::ManifestPage;
use crate::read::governor::Way;
use crate::side::{ChunkRange, SideObject, is_replacement, replaced_by};
use crate::store::{RemoteStore, describe};
use crate::{combine_crc32c, crc32c};

/// The way in which a range is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryStrategy {
    Straight,
    /// The same request again.
    Again,
    /// In two halves, over other connections, to bypass a proxy that has cached a corrupt response.
    Halves,
}

const RETRY_STRATEGIES: [RetryStrategy; 3] = [
    RetryStrategy::Straight,
    RetryStrategy::Again,
    RetryStrategy::Halves,
];
/// The pause before the bytes are fetched again.
const PAUSE: Duration = Duration::from_millis(50);

impl RetryStrategy {
    fn parts(self, range: &Range<u64>) -> Vec<Range<u64>> {
        let middle = range.start + range.end.saturating_sub(range.start) / 2;
        if self == Self::Halves && middle > range.start {
            vec![range.start..middle, middle..range.end]
        } else {
            vec![range.clone()]
        }
    }
}

/// A run of bytes in one object.
pub(super) struct Piece<'a> {
    store: &'a RemoteStore,
    object: Path,
    pub name: ObjectName,
    pub range: Range<u64>,
}

/// Consecutive bytes, in one object or in several.
pub(super) struct Pieces<'a> {
    pub pieces: Vec<Piece<'a>>,
    length: u64,
}

impl Pieces<'_> {
    /// For messages.
    fn key(&self) -> String {
        let first = self.pieces.first();
        first.map_or_else(String::new, |piece| piece.object.to_string())
    }
}

/// The length and the CRC-32C of all extents of one kind.
pub(super) fn recorded(entry: &RemoteLogSegmentMetadata, kind: ObjectKind) -> (u64, u32) {
    entry
        .extents()
        .filter(|(_, k)| *k == kind)
        .fold((0, 0), |(length, crc), (extent, _)| {
            (
                length + extent.length,
                combine_crc32c(crc, extent.crc32c, extent.length),
            )
        })
}

pub(super) fn fetch_error(key: String, error: &object_store::Error) -> FetchError {
    let reason = describe(error);
    match error {
        object_store::Error::NotFound { .. } => FetchError::Missing { key, reason },
        _ => FetchError::Store { key, reason },
    }
}

impl Inner {
    pub(super) fn store_of(&self, name: &ObjectName) -> Result<&RemoteStore, FetchError> {
        self.store
            .store_of(name)
            .map_err(|error| FetchError::Store {
                key: name.key.clone(),
                reason: error.to_string(),
            })
    }

    /// Where bytes of an entry lie. Positions count over all extents.
    pub(super) fn locate(
        &self,
        entry: &RemoteLogSegmentMetadata,
        wanted: ObjectKind,
        range: Range<u64>,
    ) -> Result<Pieces<'_>, FetchError> {
        let (mut pieces, mut position) = (Vec::new(), 0_u64);
        for (extent, _) in entry.extents().filter(|(_, kind)| *kind == wanted) {
            let end = position.saturating_add(extent.length);
            let from = range.start.clamp(position, end) - position;
            let to = range.end.clamp(position, end) - position;
            position = end;
            if from < to {
                let name = entry.object_of(extent, wanted);
                let store = self.store_of(&name)?;
                pieces.push(Piece {
                    store,
                    object: store.keys.object(&name.key),
                    name,
                    range: extent.offset.saturating_add(from)..extent.offset.saturating_add(to),
                });
            }
        }
        let length = range.end.saturating_sub(range.start);
        let found: u64 = pieces.iter().map(|p| p.range.end - p.range.start).sum();
        if found != length || pieces.is_empty() {
            return Err(FetchError::OutOfBounds {
                key: entry.key(wanted),
                position,
            });
        }
        Ok(Pieces { pieces, length })
    }

    /// Loads all extents of one kind, and decodes them.
    async fn load_whole<T>(
        &self,
        entry: &RemoteLogSegmentMetadata,
        kind: ObjectKind,
        decode: impl Fn(&Bytes, u64, u32) -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        let (wanted, wanted_crc) = recorded(entry, kind);
        let pieces = self.locate(entry, kind, 0..wanted)?;
        let whole = |bytes: Bytes, _| decode(&bytes, wanted, wanted_crc);
        self.get_checked(&pieces, whole).await
    }

    pub(super) async fn load_side(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<SideObject>, FetchError> {
        let failed = |error| FetchError::Side {
            key: segment.key(ObjectKind::Side),
            reason: Arc::new(error),
        };
        let decode =
            |bytes: &Bytes, wanted, wanted_crc| match SideObject::decode(bytes, wanted, wanted_crc)
            {
                Err(error) if is_replacement(bytes) => Ok(Err((error, (wanted, wanted_crc)))),
                side => side.map(Ok).map_err(failed),
            };
        let (error, recorded) = match self.load_whole(segment, ObjectKind::Side, decode).await? {
            Ok(side) => return Ok(Arc::new(side)),
            Err(replaced) => replaced,
        };
        for Piece { store, object, .. } in self.locate(segment, ObjectKind::Side, 0..1)?.pieces {
            let whole = async {
                store
                    .reads
                    .get_opts(&object, GetOptions::default())
                    .await?
                    .bytes()
                    .await
            };
            let whole = whole.await.map_err(|e| FetchError::Store {
                key: object.to_string(),
                reason: describe(&e),
            })?;
            if replaced_by(&whole) == Some(recorded) {
                return SideObject::decode_unrecorded(&whole)
                    .map(Arc::new)
                    .map_err(failed);
            }
        }
        Err(failed(error))
    }

    pub(super) async fn load_page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        let failed = |reason: String| FetchError::Page {
            key: entry.key(ObjectKind::Page),
            reason,
        };
        let decode = |bytes: &Bytes, wanted: u64, wanted_crc: u32| {
            let (found, found_crc) = (bytes.len() as u64, crc32c(bytes));
            if (found, found_crc) != (wanted, wanted_crc) {
                return Err(failed(format!(
                    "{found} bytes with crc {found_crc:#010x}, recorded are {wanted} with {wanted_crc:#010x}"
                )));
            }
            let page = ManifestPage::decode(bytes).map_err(|e| failed(e.to_string()))?;
            Ok(Arc::new(page.seen_by(entry.partition.topic_id)))
        };
        let loaded = self.load_whole(entry, ObjectKind::Page, decode).await;
        match loaded {
            Err(FetchError::Missing { reason, .. }) => Err(failed(reason)),
            // A store refuses a range that goes beyond the object's end.
            Err(error @ FetchError::Store { .. }) => {
                Err(self.describe_truncation(entry).await.map_or(error, failed))
            }
            loaded => loaded,
        }
    }

    /// The text of the error, if an object of the entry is truncated.
    async fn describe_truncation(&self, entry: &RemoteLogSegmentMetadata) -> Option<String> {
        for (extent, kind) in entry.extents() {
            let object = entry.object_of(extent, kind);
            let wanted = extent.offset.saturating_add(extent.length);
            let found = self.store.head_size(&object).await.ok()?;
            if found < wanted {
                return Some(format!("{found} bytes, recorded are {wanted}"));
            }
        }
        None
    }

    /// Loads a chunk with a request of its own.
    pub(super) async fn load_chunk(
        &self,
        segment: &RemoteLogSegmentMetadata,
        chunk: &ChunkRange,
    ) -> Result<Bytes, FetchError> {
        let pieces = self.locate(segment, ObjectKind::Log, chunk.positions.clone())?;
        let check = |bytes, found| {
            if found == chunk.crc {
                return Ok(bytes);
            }
            Err(FetchError::Corrupt {
                key: pieces.key(),
                chunk: if chunk.positions.start == 0 {
                    0
                } else {
                    chunk.number
                },
                found,
                wanted: chunk.crc,
            })
        };
        self.get_checked(&pieces, check).await
    }

    /// The bytes of a range, as soon as `check` accepts them and their CRC-32C. The caller retries
    /// an error of the store, which says nothing about the bytes.
    async fn get_checked<T>(
        &self,
        pieces: &Pieces<'_>,
        check: impl Fn(Bytes, u32) -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        let first = pieces.pieces.first();
        let store_id = first.and_then(|piece| piece.name.store.as_deref());
        let _permit = self.permits.of_store(store_id).loads.acquire().await;
        self.throttle.acquire(pieces.length).await;
        let mut corruption = None;
        for strategy in RETRY_STRATEGIES {
            if corruption.is_some() {
                tokio::time::sleep(PAUSE).await;
            }
            let got = self.get(pieces, strategy).await;
            let (bytes, crc32c) = got.map_err(|e| fetch_error(pieces.key(), &e))?;
            match check(bytes, crc32c) {
                Ok(checked) => return Ok(checked),
                Err(error) => {
                    self.stats.damaged.fetch_add(1, Ordering::Relaxed);
                    corruption = Some(error);
                }
            }
        }
        Err(corruption.unwrap_or_else(|| FetchError::Store {
            key: pieces.key(),
            reason: "nothing was requested".into(),
        }))
    }

    /// The bytes of all pieces and their CRC-32C.
    async fn get(
        &self,
        pieces: &Pieces<'_>,
        strategy: RetryStrategy,
    ) -> object_store::Result<(Bytes, u32)> {
        let mut buffer = Vec::with_capacity(pieces.length as usize);
        let mut checksum = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        for piece in &pieces.pieces {
            let client: &dyn ObjectStore = match strategy {
                RetryStrategy::Straight | RetryStrategy::Again => &piece.store.reads,
                RetryStrategy::Halves => &piece.store.uploads,
            };
            for part in strategy.parts(&piece.range) {
                let options = GetOptions {
                    range: Some(part.into()),
                    ..GetOptions::default()
                };
                let mut body = client.get_opts(&piece.object, options).await?.into_stream();
                let key = &piece.name.key;
                while let Some(run) = piece.store.next_bytes_of_whole(key, &mut body).await? {
                    self.governor.pass(Way::FromBucket, run.len()).await;
                    checksum.update(&run);
                    // Bytes beyond the requested range are dropped, and the checksum then fails.
                    if (buffer.len() + run.len()) as u64 <= pieces.length {
                        buffer.extend_from_slice(&run);
                    }
                }
            }
        }
        Ok((buffer.into(), checksum.finalize() as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_angle_asks_for_the_same_bytes_by_other_ranges() {
        for (range, halves) in [(0..10, vec![0..5, 5..10]), (7..10, vec![7..8, 8..10])] {
            assert_eq!(RetryStrategy::Halves.parts(&range), halves);
            assert_eq!(RetryStrategy::Straight.parts(&range), vec![range]);
        }
        for tiny in [3..4, 3..3] {
            assert_eq!(RetryStrategy::Halves.parts(&tiny), vec![tiny]);
        }
    }
}
