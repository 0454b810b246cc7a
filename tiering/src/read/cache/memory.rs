//! The memory that the caches hold, for the metrics.

use super::{ChunkCache, DiskCache, buffer};

impl ChunkCache {
    /// The bytes of each cache, by the label of its metric. Read-ahead has a pool of its own.
    #[doc(hidden)]
    pub fn heap_bytes(&self) -> Vec<(&'static str, u64)> {
        let inner = &self.inner;
        // A cache counts an entry only with its next maintenance.
        inner.indexes.run_pending_tasks();
        let disk_table_bytes = self.disk().map_or(0, DiskCache::table_bytes);
        vec![
            ("remote-chunks", inner.chunks.weighted_size()),
            ("remote-free-chunks", buffer::free_bytes() as u64),
            ("remote-indexes", inner.indexes.weighted_size()),
            ("remote-side-objects", inner.sides.weighted_size()),
            ("remote-manifest-pages", inner.pages.weighted_size()),
            (
                "remote-disk-cache-tables",
                disk_table_bytes + inner.fetched.heap_bytes(),
            ),
        ]
    }
}
