//! The disk cache on real files.

use super::*;

fn key(n: u128) -> ChunkKey {
    (RemoteLogSegmentId(Uuid::from_u128(n << 120)), 7)
}

fn insert(cache: &DiskCache, n: u128, bytes: &[u8]) {
    cache.store(key(n), bytes, Placement::Anywhere);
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

#[test]
fn a_chunk_for_free_space_evicts_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let cache = DiskCache::open(directory.path(), 3200).unwrap();
    for n in 1..=10 {
        cache.store(key(n), &[5; 1000], Placement::FreeSpace);
    }
    let kept: Vec<_> = (1..=10).filter(|n| cache.contains(key(*n))).collect();
    assert_eq!(kept, [1, 2, 3]);
    assert_eq!(size_of(directory.path()), 3 * 1016);
}
