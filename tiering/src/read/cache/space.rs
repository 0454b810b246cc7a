//! How much of its file system the disk cache may use. The cache gets only the space that the logs
//! do not need.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The cache leaves this share of its file system free, beyond the reserve. Appends use that space
/// until the cache has shrunk, and a full log directory needs some of it to be used again.
const HEADROOM_SHARE: u64 = 16;
const MAX_HEADROOM_BYTES: u64 = 1 << 30;

/// The size of a file system, and the bytes that an ordinary user may still write.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileSystemSpace {
    pub total_bytes: u64,
    pub available_bytes: u64,
}

impl FileSystemSpace {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(Self {
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    /// The size that a cache of `cached_bytes` may grow to, or must shrink to.
    pub(super) fn allowance(self, cached_bytes: u64, reserved_bytes: u64) -> u64 {
        let headroom = (self.total_bytes / HEADROOM_SHARE).min(MAX_HEADROOM_BYTES);
        cached_bytes
            .saturating_add(self.available_bytes)
            .saturating_sub(reserved_bytes.saturating_add(headroom))
    }
}

/// Whether both paths exist and are on one file system.
pub(super) fn share_file_system(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev());
    matches!((device(one), device(other)), (Ok(one), Ok(other)) if one == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_leaves_the_reserve_and_the_headroom_free() {
        const GIB: u64 = 1 << 30;
        for (total_bytes, available_bytes, cached, reserved, allowance) in [
            (1600, 1000, 0, 0, 900),
            (1600, 1000, 200, 300, 800),
            (1600, 350, 200, 300, 150),
            (1600, 0, 200, 300, 0),
            (1600, 1000, 200, u64::MAX, 0),
            (1000 * GIB, 5 * GIB, GIB, 2 * GIB, 3 * GIB),
        ] {
            let space = FileSystemSpace {
                total_bytes,
                available_bytes,
            };
            assert_eq!(space.allowance(cached, reserved), allowance, "{space:?}");
        }
    }
}
