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

/// Chunks that were read only once get this much of each second for their writes, so a scan is not slowed.
const SCAN_WRITE_TIME: Duration = Duration::from_millis(100);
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

#[derive(Debug)]
pub struct DiskCache {
    directory: PathBuf,
    limit_bytes: u64,
    index: Mutex<Index>,
    writes: Arc<Semaphore>,
    threads: DiskThreads,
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
            threads: DiskThreads::default(),
            reserved_bytes: AtomicU64::new(0),
            measure: FileSystemSpace::of,
            resizing: Mutex::new(()),
        };
        cache.make_space(0);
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
        self.make_space(0);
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
            .is_some_and(|(_, spent)| spent > SCAN_WRITE_TIME)
    }

    pub(super) fn contains(&self, key: ChunkKey) -> bool {
        self.index.lock().chunks.contains_key(&key)
    }

    /// Writes a chunk in the background; drops it when the disk does not keep up.
    pub fn put(self: &Arc<Self>, key: ChunkKey, bytes: Bytes, threads: &Handle) {
        let Ok(permit) = self
            .writes
            .clone()
            .try_acquire_many_owned(bytes.len().min(WRITING_BYTES) as u32)
        else {
            return;
        };
        let cache = self.clone();
        self.threads.write(threads, move || {
            let _permit = permit;
            cache.store(key, &bytes);
        });
    }

    fn store(&self, key: ChunkKey, bytes: &[u8]) {
        let length = (HEADER_BYTES + bytes.len()) as u64;
        if !self.make_space(length) {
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
    fn make_space(&self, length: u64) -> bool {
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
            let fits = index.writing_bytes + length <= index.allowed_bytes;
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
        file.write_all(MAGIC)?;
        file.write_all(&(bytes.len() as u32).to_be_bytes())?;
        file.write_all(&crc.to_be_bytes())?;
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
mod tests {
    use super::*;

    fn key(n: u128) -> ChunkKey {
        (RemoteLogSegmentId(Uuid::from_u128(n << 120)), 7)
    }

    fn insert(cache: &DiskCache, n: u128, bytes: &[u8]) {
        cache.store(key(n), bytes);
    }

    fn size_of(path: &Path) -> u64 {
        match fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| size_of(&entry.unwrap().path())).sum(),
            Err(_) => path.metadata().map_or(0, |metadata| metadata.len()),
        }
    }

    /// A disk of 16,000 bytes that holds everything in the parent of the cache's directory.
    fn small_disk(cache: &Path) -> io::Result<FileSystemSpace> {
        let disk = cache.parent().ok_or(io::ErrorKind::NotFound)?;
        Ok(FileSystemSpace {
            total_bytes: 16_000,
            available_bytes: 16_000_u64.saturating_sub(size_of(disk)),
        })
    }

    #[tokio::test]
    async fn the_cache_stays_out_of_the_reserve_and_shrinks_when_the_log_grows() {
        let disk = tempfile::tempdir().unwrap();
        let cache = Arc::new(DiskCache {
            measure: small_disk,
            ..DiskCache::open(&disk.path().join("cache"), u64::MAX).unwrap()
        });
        let body = vec![5u8; 1000 - HEADER_BYTES];
        let crc = crate::crc32c(&body);
        // With the headroom, 6,000 bytes stay free.
        let measure = || cache.respect_reserve([disk.path()].into_iter(), 5000);
        measure();
        for n in 1..=30 {
            insert(&cache, n, &body);
            assert_eq!(size_of(disk.path()), n.min(10) as u64 * 1000);
        }
        assert!(!cache.has_space_for(key(31), 1000));
        let log = disk.path().join("log");
        fs::write(&log, vec![0; 5500]).unwrap();
        measure();
        assert_eq!(size_of(disk.path()), 9500);
        assert!(cache.get(key(26), crc).await.is_none());
        assert_eq!(cache.get(key(27), crc).await.unwrap(), body);
        fs::write(&log, vec![0; 11_000]).unwrap();
        insert(&cache, 31, &body);
        assert_eq!(size_of(disk.path()), 11_000);
        // The reserve of another file system does not count.
        cache.respect_reserves([(Path::new("/dev/null"), 5000), (disk.path(), 0)].into_iter());
        insert(&cache, 31, &body);
        assert_eq!(cache.get(key(31), crc).await.unwrap(), body);
    }

    #[test]
    fn a_failed_write_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let cache = DiskCache::open(directory.path(), 1 << 20).unwrap();
        fs::create_dir_all(cache.path(key(1))).unwrap();
        insert(&cache, 1, b"hello");
        assert_eq!(size_of(directory.path()), 0);
        assert_eq!((cache.bytes(), cache.index.lock().writing_bytes), (0, 0));
    }

    #[tokio::test]
    async fn the_least_recently_used_chunk_goes_and_the_rest_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let body = vec![5u8; 1000];
        let crc = crate::crc32c(&body);
        let cache = Arc::new(DiskCache::open(directory.path(), 3200).unwrap());
        for n in 1..=3 {
            insert(&cache, n, &body);
        }
        assert!(cache.get(key(1), crc).await.is_some());
        insert(&cache, 4, &body);
        assert!(cache.get(key(2), crc).await.is_none());
        assert_eq!(cache.bytes(), 3 * 1016);
        let left_over = format!("01/{}-0.tmp", RemoteLogSegmentId(Uuid::from_u128(1)));
        fs::write(directory.path().join(&left_over), b"left over").unwrap();
        let cache = Arc::new(DiskCache::open(directory.path(), 3200).unwrap());
        for n in [1, 3, 4] {
            assert_eq!(cache.get(key(n), crc).await.unwrap(), body);
        }
        assert!(!directory.path().join(&left_over).exists());
    }

    #[test]
    fn a_directory_with_a_foreign_file_is_refused_and_nothing_in_it_is_touched() {
        let foreign = [
            "t-0/00000000000000000000.log",
            "__cluster_metadata/log",
            "01/00000000000000000000.log",
            "01/x.tmp",
            "meta.properties",
            "01",
            "photos/1.jpg",
        ];
        for name in foreign {
            let directory = tempfile::tempdir().unwrap();
            let unfinished = format!("02/{}-0.tmp", RemoteLogSegmentId(Uuid::from_u128(2)));
            for file in [name, &unfinished] {
                let path = directory.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, b"not ours").unwrap();
            }
            let checked = DiskCache::check(directory.path()).unwrap_err();
            let refused = DiskCache::open(directory.path(), 0).unwrap_err();
            assert_eq!(checked.to_string(), refused.to_string());
            assert!(matches!(&refused, DiskCacheError::Foreign(_)), "{refused}");
            for file in [name, &unfinished] {
                let kept = fs::read(directory.path().join(file)).unwrap();
                assert_eq!(kept, b"not ours", "{file}");
            }
        }
        let mounted = tempfile::tempdir().unwrap();
        fs::create_dir(mounted.path().join("lost+found")).unwrap();
        DiskCache::check(mounted.path()).unwrap();
        DiskCache::check(&mounted.path().join("not-there")).unwrap();
        DiskCache::open(mounted.path(), 0).unwrap();
    }

    #[tokio::test]
    async fn a_corrupt_chunk_is_a_miss_and_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Arc::new(DiskCache::open(directory.path(), 1 << 20).unwrap());
        insert(&cache, 1, b"hello");
        let path = cache.path(key(1));
        let mut bytes = fs::read(&path).unwrap();
        bytes[17] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(cache.get(key(1), crate::crc32c(b"hello")).await.is_none());
        assert!(!path.exists());
        assert_eq!(cache.bytes(), 0);
    }
}
