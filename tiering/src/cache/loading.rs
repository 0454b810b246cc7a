//! Loads chunks, side objects and manifest pages from the bucket, and checks them.
//!
//! One damaged answer says nothing about the object: a bit may have been flipped on the way, a proxy may have cut the body.
//! So the bytes are fetched again, and then from another strategy ([`RetryStrategy`]). Only what is wrong each time is damaged.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore};
use strandline_types::{ObjectKind, RemoteLogSegmentMetadata};

use super::{FetchError, Inner};
use crate::governor::Way;
use crate::manifest::ManifestPage;
use crate::side::{SideObject, is_replacement, replaced_by};
use crate::store::{RemoteStore, describe};
use crate::{combine_crc32c, crc32c};

/// How a range is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryStrategy {
    Straight,
    /// The same once more.
    Again,
    /// In two halves, over other connections: a cache on the way that holds a damaged answer does not have these.
    Halves,
}

const RETRY_STRATEGIES: [RetryStrategy; 3] = [
    RetryStrategy::Straight,
    RetryStrategy::Again,
    RetryStrategy::Halves,
];
/// Before the bytes are fetched again.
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
struct Piece<'a> {
    store: &'a RemoteStore,
    object: Path,
    range: Range<u64>,
}

/// Bytes that lie one behind the other, in one object or in several.
struct Pieces<'a> {
    pieces: Vec<Piece<'a>>,
    length: u64,
}

impl Pieces<'_> {
    /// For messages.
    fn key(&self) -> String {
        let first = self.pieces.first();
        first.map_or_else(String::new, |piece| piece.object.to_string())
    }
}

impl Inner {
    /// Where bytes of an entry lie. Positions count over all extents.
    fn locate(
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
                let store = self.store.named(name.store.as_deref());
                let store = store.ok_or_else(|| RemoteStore::unknown(&name));
                let store = store.and_then(|store| store.require_prefix().map(|()| store));
                let store = store.map_err(|reason| FetchError::Store {
                    key: name.key.clone(),
                    reason,
                })?;
                pieces.push(Piece {
                    store,
                    object: store.keys.object(&name.key),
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
        let extents = entry.extents().filter(|(_, k)| *k == kind);
        let (wanted, wanted_crc) = extents.fold((0, 0), |(length, crc), (extent, _)| {
            let crc = combine_crc32c(crc, extent.crc32c, extent.length);
            (length + extent.length, crc)
        });
        let pieces = self.locate(entry, kind, 0..wanted)?;
        let _permit = self
            .loads
            .acquire()
            .await
            .expect("the semaphore is never closed");
        self.throttle.acquire(wanted).await;
        // The buffer is larger than the object and goes back to its pool.
        let whole = |bytes: Bytes, _| decode(&Bytes::copy_from_slice(&bytes), wanted, wanted_crc);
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
                Err(self.cut_off(entry).await.map_or(error, failed))
            }
            loaded => loaded,
        }
    }

    /// Says so if an object has lost its end.
    async fn cut_off(&self, entry: &RemoteLogSegmentMetadata) -> Option<String> {
        for (extent, kind) in entry.extents() {
            let object = entry.object_of(extent, kind);
            let wanted = extent.offset.saturating_add(extent.length);
            let found = self.store.size(&object).await.ok()?;
            if found < wanted {
                return Some(format!("{found} bytes, recorded are {wanted}"));
            }
        }
        None
    }

    pub(super) async fn load_chunk(
        &self,
        segment: &RemoteLogSegmentMetadata,
        side: &SideObject,
        chunk: u64,
    ) -> Result<Bytes, FetchError> {
        let key = (segment.id, chunk);
        let start = chunk * side.chunk_bytes;
        let end = (start + side.chunk_bytes).min(segment.log_bytes());
        let wanted = side.chunk_checksum(chunk).filter(|_| start < end);
        let wanted = wanted.ok_or_else(|| FetchError::OutOfBounds {
            key: segment.key(ObjectKind::Log),
            position: start,
        })?;
        if let Some(disk) = &self.disk
            && let Some(bytes) = disk.get(key, wanted).await
        {
            self.stats.hits.fetch_add(1, Ordering::Relaxed);
            return Ok(bytes);
        }
        self.stats.misses.fetch_add(1, Ordering::Relaxed);
        let pieces = self.locate(segment, ObjectKind::Log, start..end)?;

        let check = |bytes, found| {
            if found == wanted {
                return Ok(bytes);
            }
            Err(FetchError::Corrupt {
                key: pieces.key(),
                chunk,
                found,
                wanted,
            })
        };
        let bytes = if let Some(bytes) = self.ranges.take(key).await {
            bytes
        } else {
            let _permit = self
                .loads
                .acquire()
                .await
                .expect("the semaphore is never closed");
            self.throttle.acquire(end - start).await;
            self.get_checked(&pieces, check).await?
        };
        if let Some(disk) = &self.disk
            && self.fetched.insert(key)
        {
            disk.put(key, bytes.clone(), &self.threads);
        }
        Ok(bytes)
    }

    /// The bytes of a range, as soon as `check`, which is handed their CRC-32C too, takes them. An error of the store is
    /// the caller's to try again; nothing is known of the bytes then.
    async fn get_checked<T>(
        &self,
        pieces: &Pieces<'_>,
        check: impl Fn(Bytes, u32) -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        let mut damage = None;
        for strategy in RETRY_STRATEGIES {
            if damage.is_some() {
                tokio::time::sleep(PAUSE).await;
            }
            let got = self.get(pieces, strategy).await;
            let (bytes, crc32c) = got.map_err(|e| {
                let (key, reason) = (pieces.key(), describe(&e));
                match e {
                    object_store::Error::NotFound { .. } => FetchError::Missing { key, reason },
                    _ => FetchError::Store { key, reason },
                }
            })?;
            match check(bytes, crc32c) {
                Ok(checked) => return Ok(checked),
                Err(error) => {
                    self.stats.damaged.fetch_add(1, Ordering::Relaxed);
                    damage = Some(error);
                }
            }
        }
        Err(damage.unwrap_or_else(|| FetchError::Store {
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
        let mut buffer = self.buffers.take(pieces.length as usize);
        let mut filled = 0;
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
                while let Some(run) = body.try_next().await? {
                    self.governor.pass(Way::FromBucket, run.len()).await;
                    checksum.update(&run);
                    // Bytes beyond the range that was asked for are not kept; their checksum will not fit.
                    if let Some(room) = buffer.as_mut().get_mut(filled..filled + run.len()) {
                        room.copy_from_slice(&run);
                        filled += run.len();
                    }
                }
            }
        }
        Ok((buffer.freeze(filled), checksum.finalize() as u32))
    }

    /// Ends a load when the cache is shut down.
    pub(super) async fn unless_stopped<T>(
        &self,
        load: impl Future<Output = Result<T, FetchError>>,
    ) -> Result<T, FetchError> {
        let loaded = self.stop.run_until_cancelled(load).await;
        loaded.unwrap_or_else(|| {
            Err(FetchError::Store {
                key: String::new(),
                reason: "the broker stops".into(),
            })
        })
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
