//! Caches chunks on a local disk, one in each file. Evicts the least recently used chunk, and
//! checks a CRC on every read.
//!
//! A file has `STRCHNK1`, length u32, CRC-32C u32 (big endian), and the bytes. Its name is
//! `<segment>-<chunk>.chunk`, in one of 256 folders. A write renames a `.tmp` file. The
//! start counts the chunks and removes their `.tmp` files. A directory with any other file was
//! named by mistake, so the cache rejects it and touches nothing in it. Any failure of the cache
//! only costs a GET.
//!
//! The cache is limited by its setting and by the free space of its file system ([`super::space`]).
//! The cache measures that space before each write, and shrinks when the logs beside it grow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_types::RemoteLogSegmentId;
use strandline_types::sync::Mutex;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::ChunkKey;
use super::buffer::Buffer;
use super::disk_threads::DiskThreads;
use super::space::{FileSystemSpace, share_file_system};

const MAGIC: &[u8; 8] = b"STRCHNK1";
const HEADER_BYTES: usize = 16;
/// Bytes that wait to be written; more are dropped rather than kept in memory.
const WRITING_BYTES: usize = 16 << 20;
/// The cache is busy once its writes have taken this much of a second.
const BUSY_WRITE_TIME: Duration = Duration::from_millis(100);
/// The root directory of a file system may hold this beside the cache.
const OF_FILE_SYSTEM: &str = "lost+found";

#[derive(Debug, Error)]
pub enum DiskCacheError {
    #[error("strandline.remote.cache.dir: {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "strandline.remote.cache.dir: {} is no file of the cache: give the cache a directory of its own",
        .0.display()
    )]
    Foreign(PathBuf),
}

/// The space that a new chunk may take.
#[derive(Clone, Copy, Debug)]
pub(super) enum Placement {
    FreeSpace,
    /// The least recently used chunks are evicted for it.
    Anywhere,
}

#[derive(Debug)]
pub struct DiskCache {
    directory: PathBuf,
    limit_bytes: u64,
    index: Mutex<Index>,
    writes: Arc<Semaphore>,
    pub(super) threads: DiskThreads,
    /// The reserve of the log directories on the same file system.
    reserved_bytes: AtomicU64,
    measure: fn(&Path) -> io::Result<FileSystemSpace>,
    /// Held from a measurement to the evictions that follow from it.
    resizing: Mutex<()>,
}

/// Which chunks are there, in order of their last use.
#[derive(Debug, Default)]
struct Index {
    /// The last use by the clock and in time, and the bytes.
    chunks: HashMap<ChunkKey, (u64, Instant, u64)>,
    by_use: BTreeMap<u64, ChunkKey>,
    bytes: u64,
    /// Bytes of the chunks that are being written.
    writing_bytes: u64,
    /// The setting, or less if the file system had less space at the last measurement.
    allowed_bytes: u64,
    clock: u64,
    /// The start of the current second, and the time that writes have taken in it.
    write_time: Option<(Instant, Duration)>,
}

impl Index {
    fn recent_write_time(&self) -> Option<(Instant, Duration)> {
        self.write_time
            .filter(|(since, _)| since.elapsed().as_secs() == 0)
    }

    fn touch(&mut self, key: ChunkKey) -> bool {
        let clock = self.clock + 1;
        let Some((used, used_at, _)) = self.chunks.get_mut(&key) else {
            return false;
        };
        *used_at = Instant::now();
        let before = std::mem::replace(used, clock);
        self.by_use.remove(&before);
        self.by_use.insert(clock, key);
        self.clock = clock;
        true
    }

    fn insert(&mut self, key: ChunkKey, bytes: u64, used_at: Instant) {
        self.remove(key);
        self.clock += 1;
        self.chunks.insert(key, (self.clock, used_at, bytes));
        self.by_use.insert(self.clock, key);
        self.bytes += bytes;
    }

    fn remove(&mut self, key: ChunkKey) {
        if let Some((used, _, bytes)) = self.chunks.remove(&key) {
            self.by_use.remove(&used);
            self.bytes -= bytes;
        }
    }

    fn pop_oldest(&mut self) -> Option<ChunkKey> {
        let key = *self.by_use.first_key_value()?.1;
        self.remove(key);
        Some(key)
    }
}

impl DiskCache {
    /// Opens the cache's directory, and counts the chunks that an earlier process has left.
    pub fn open(directory: &Path, limit_bytes: u64) -> Result<Self, DiskCacheError> {
        let failed = |source| DiskCacheError::Io {
            path: directory.to_path_buf(),
            source,
        };
        fs::create_dir_all(directory).map_err(failed)?;
        let mut found = look(directory)?;
        found.chunks.sort_by_key(|(.., age)| Reverse(*age));
        let now = Instant::now();
        let mut index = Index {
            allowed_bytes: limit_bytes,
            ..Index::default()
        };
        for (key, bytes, age) in found.chunks {
            index.insert(key, bytes, now.checked_sub(age).unwrap_or(now));
        }
        for path in found.unfinished {
            fs::remove_file(path).map_err(failed)?;
        }
        let cache = Self {
            directory: directory.to_path_buf(),
            limit_bytes,
            index: Mutex::new(index),
            writes: Arc::new(Semaphore::new(WRITING_BYTES)),
            threads: DiskThreads::start().map_err(failed)?,
            reserved_bytes: AtomicU64::new(0),
            measure: FileSystemSpace::of,
            resizing: Mutex::new(()),
        };
        cache.make_space(0, Placement::Anywhere);
        Ok(cache)
    }

    /// Whether `open` would accept this directory: it does not exist yet, or has only files of the
    /// cache.
    pub fn check(directory: &Path) -> Result<(), DiskCacheError> {
        match look(directory) {
            Err(DiskCacheError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(())
            }
            looked => looked.map(drop),
        }
    }

    /// Keeps the reserve of each directory free that is on the cache's file system, and evicts
    /// chunks until that space is free. Blocks; call it whenever the directories are measured.
    pub fn respect_reserves<'a>(&self, reserves: impl Iterator<Item = (&'a Path, u64)>) {
        let shared = reserves.filter(|(other, _)| share_file_system(&self.directory, other));
        let reserved_bytes = shared.map(|(_, bytes)| bytes).max().unwrap_or(0);
        self.reserved_bytes.store(reserved_bytes, Ordering::Release);
        self.make_space(0, Placement::Anywhere);
    }

    /// Removes the chunks that were not used for so long. Blocks.
    pub(super) fn expire(&self, idle: Duration) {
        loop {
            let index = self.index.lock();
            let oldest = index.by_use.values().next().copied();
            let is_idle = |key: &_| {
                index
                    .chunks
                    .get(key)
                    .is_some_and(|(_, at, _)| at.elapsed() >= idle)
            };
            let Some(key) = oldest.filter(is_idle) else {
                return;
            };
            drop(index);
            self.forget(key);
        }
    }

    /// The cached bytes on the file system of `directory`. Blocks.
    pub fn bytes_beside(&self, directory: &Path) -> u64 {
        if share_file_system(&self.directory, directory) {
            self.bytes()
        } else {
            0
        }
    }

    fn path(&self, (segment, chunk): ChunkKey) -> PathBuf {
        let name = segment.to_string();
        self.directory
            .join(&name[..2])
            .join(format!("{name}-{chunk}.chunk"))
    }

    /// A chunk, if the cache has it and its CRC is right.
    pub async fn get(self: &Arc<Self>, key: ChunkKey, wanted_crc: u32) -> Option<Bytes> {
        self.get_from(key, 0, wanted_crc).await
    }

    /// The end of a chunk, given the CRC of that part.
    pub(super) async fn get_from(
        self: &Arc<Self>,
        key: ChunkKey,
        skipped_bytes: u64,
        wanted_crc: u32,
    ) -> Option<Bytes> {
        if !self.index.lock().touch(key) {
            return None;
        }
        let cache = self.clone();
        let read = self.threads.read(move || {
            let found = read_chunk(&cache.path(key), skipped_bytes, wanted_crc);
            if found.is_none() {
                cache.forget(key);
            }
            found
        });
        read.await.flatten()
    }

    /// Whether a chunk is missing that fits without taking the place of another.
    pub(crate) fn has_space_for(&self, key: ChunkKey, bytes: u64) -> bool {
        let index = self.index.lock();
        !index.chunks.contains_key(&key) && index.bytes.saturating_add(bytes) <= index.allowed_bytes
    }

    pub(super) fn is_busy(&self) -> bool {
        self.index
            .lock()
            .recent_write_time()
            .is_some_and(|(_, spent)| spent > BUSY_WRITE_TIME)
    }

    /// An estimate of the memory for the table of chunks.
    pub(super) fn table_bytes(&self) -> u64 {
        let index = self.index.lock();
        let by_key = index.chunks.capacity() * size_of::<(ChunkKey, (u64, Instant, u64))>();
        (by_key + 2 * index.by_use.len() * size_of::<(u64, ChunkKey)>()) as u64
    }

    pub(super) fn contains(&self, key: ChunkKey) -> bool {
        self.index.lock().chunks.contains_key(&key)
    }

    /// Writes a chunk in the background; drops it when the disk does not keep up.
    pub(super) fn write(self: &Arc<Self>, key: ChunkKey, bytes: Bytes, placement: Placement) {
        let length = bytes.len().min(WRITING_BYTES) as u32;
        let Ok(permit) = self.writes.clone().try_acquire_many_owned(length) else {
            return;
        };
        let cache = self.clone();
        self.threads.write(move || {
            let _permit = permit;
            cache.store(key, &bytes, placement);
        });
    }

    /// Writes a chunk in the background, in place of older ones if the cache is full. The cache has
    /// threads of its own.
    pub fn put(self: &Arc<Self>, key: ChunkKey, bytes: Bytes, _threads: &Handle) {
        self.write(key, bytes, Placement::Anywhere);
    }

    /// Writes into free space the chunk that `take` returns when a thread is free. The caller limits
    /// the number of these writes.
    pub(super) fn write_later(
        self: &Arc<Self>,
        key: ChunkKey,
        take: impl FnOnce() -> Option<Bytes> + Send + 'static,
    ) {
        let cache = self.clone();
        self.threads.write(move || {
            if let Some(bytes) = take() {
                cache.store(key, &bytes, Placement::FreeSpace);
            }
        });
    }

    fn store(&self, key: ChunkKey, bytes: &[u8], placement: Placement) {
        let length = (HEADER_BYTES + bytes.len()) as u64;
        let is_repeated = matches!(placement, Placement::FreeSpace) && self.contains(key);
        if is_repeated || !self.make_space(length, placement) {
            return;
        }
        let began = Instant::now();
        let written = write_chunk(&self.path(key), crate::crc32c(bytes), bytes);
        let mut index = self.index.lock();
        let (since, spent) = index.recent_write_time().unwrap_or((began, Duration::ZERO));
        index.write_time = Some((since, spent.saturating_add(began.elapsed())));
        index.writing_bytes -= length;
        match written {
            Ok(()) => index.insert(key, length, Instant::now()),
            Err(error) => tracing::debug!(%error, "a chunk was not cached on disk"),
        }
    }

    fn forget(&self, key: ChunkKey) {
        self.index.lock().remove(key);
        let _ = fs::remove_file(self.path(key));
    }

    /// Measures the file system, and evicts chunks until `length` more bytes are allowed. On success
    /// those bytes count as being written.
    fn make_space(&self, length: u64, placement: Placement) -> bool {
        let _resizing = self.resizing.lock();
        // Read before the measurement, so that a write that ends in between does not count as free
        // space.
        let cached = self.bytes();
        if let Ok(space) = (self.measure)(&self.directory) {
            let allowance = space.allowance(cached, self.reserved_bytes.load(Ordering::Acquire));
            self.index.lock().allowed_bytes = allowance.min(self.limit_bytes);
        }
        loop {
            let mut index = self.index.lock();
            // Nothing is evicted for a chunk that cannot fit.
            let kept = match placement {
                Placement::FreeSpace => index.bytes,
                Placement::Anywhere => 0,
            };
            let fits = kept + index.writing_bytes + length <= index.allowed_bytes;
            let added = if fits { length } else { 0 };
            let is_within = index.bytes + index.writing_bytes + added <= index.allowed_bytes;
            let oldest = if is_within { None } else { index.pop_oldest() };
            let Some(key) = oldest else {
                index.writing_bytes += added;
                return fits;
            };
            drop(index);
            let _ = fs::remove_file(self.path(key));
        }
    }

    pub fn bytes(&self) -> u64 {
        self.index.lock().bytes
    }
}

/// The files of an earlier process.
#[derive(Default)]
struct ExistingFiles {
    /// With their lengths and ages.
    chunks: Vec<(ChunkKey, u64, Duration)>,
    unfinished: Vec<PathBuf>,
}

/// Looks at every file without touching any.
#[expect(clippy::disallowed_methods, reason = "files have times")]
fn look(directory: &Path) -> Result<ExistingFiles, DiskCacheError> {
    let mut found = ExistingFiles::default();
    for folder in entries(directory)? {
        let name = folder.file_name().and_then(|n| n.to_str()).unwrap_or("");
        if name == OF_FILE_SYSTEM {
            continue;
        }
        let is_own = name.len() == 2 && name.chars().all(|c| c.is_ascii_hexdigit());
        let is_folder = fs::symlink_metadata(&folder).is_ok_and(|m| m.is_dir());
        if !is_own || !is_folder {
            return Err(DiskCacheError::Foreign(folder));
        }
        for file in entries(&folder)? {
            if let Some(key) = parse_name(&file, ".chunk") {
                let metadata = fs::metadata(&file).map_err(|source| DiskCacheError::Io {
                    path: file.clone(),
                    source,
                })?;
                let age = metadata
                    .modified()
                    .ok()
                    .and_then(|time| time.elapsed().ok());
                found
                    .chunks
                    .push((key, metadata.len(), age.unwrap_or_default()));
            } else if parse_name(&file, ".tmp").is_some() {
                found.unfinished.push(file);
            } else {
                return Err(DiskCacheError::Foreign(file));
            }
        }
    }
    Ok(found)
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>, DiskCacheError> {
    let entries = fs::read_dir(directory).and_then(|all| {
        let paths = all.map(|entry| Ok(entry?.path()));
        paths.collect::<io::Result<Vec<_>>>()
    });
    entries.map_err(|source| DiskCacheError::Io {
        path: directory.to_path_buf(),
        source,
    })
}

/// The chunk of a file that this cache has written; `None` for a foreign file.
fn parse_name(path: &Path, suffix: &str) -> Option<ChunkKey> {
    let stem = path.file_name()?.to_str()?.strip_suffix(suffix)?;
    let (segment, chunk) = stem.split_once('-')?;
    Some((
        RemoteLogSegmentId(Uuid::try_parse(segment).ok()?),
        chunk.parse().ok()?,
    ))
}

fn write_chunk(path: &Path, crc: u32, bytes: &[u8]) -> io::Result<()> {
    fs::create_dir_all(path.parent().expect("a chunk lies in a folder"))?;
    let temporary = path.with_extension("tmp");
    let written = File::create(&temporary).and_then(|mut file| {
        let length = (bytes.len() as u32).to_be_bytes();
        file.write_all(&[MAGIC.as_slice(), &length, &crc.to_be_bytes()].concat())?;
        file.write_all(bytes)?;
        fs::rename(&temporary, path)
    });
    if written.is_err() {
        // The index does not count this file, so no eviction would free its space.
        let _ = fs::remove_file(&temporary);
    }
    written
}

fn read_chunk(path: &Path, skipped_bytes: u64, wanted_crc: u32) -> Option<Bytes> {
    let mut file = File::open(path).ok()?;
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header).ok()?;
    let length = u32::from_be_bytes(*header.strip_prefix(MAGIC)?.first_chunk()?);
    file.seek_relative(skipped_bytes as i64).ok()?;
    if file.metadata().ok()?.len() != HEADER_BYTES as u64 + u64::from(length) {
        return None;
    }
    let mut body = Buffer::new(u64::from(length).checked_sub(skipped_bytes)? as usize);
    file.read_exact(body.as_mut()).ok()?;
    (crate::crc32c(body.as_ref()) == wanted_crc).then(|| Bytes::from_owner(body))
}

#[cfg(test)]
mod tests;
