//! Drops the flushed bytes of a segment from the page cache, for replicas that nobody reads (ADR 46).

use std::num::NonZeroU64;
use std::sync::Arc;

use crate::flush::SegmentFlush;
use crate::segment::Segment;

/// The largest run of pages that the cache keeps together, and drops only as a whole.
const STEP_BYTES: u64 = 2 << 20;

/// The front of a segment, which may leave the page cache once a flush has succeeded.
#[doc(hidden)]
#[derive(Debug)]
pub struct FlushedPages {
    segment: Arc<Segment>,
    end: NonZeroU64,
}

impl SegmentFlush {
    /// Covers all but the newest `kept_bytes`. `None` unless this flush adds a whole step to that.
    #[doc(hidden)]
    pub fn pages_before(&self, kept_bytes: u64) -> Option<FlushedPages> {
        let evicted = |end: u64| end.saturating_sub(kept_bytes) & !(STEP_BYTES - 1);
        let end = NonZeroU64::new(evicted(self.segment.bytes()))?;
        (end.get() > evicted(self.began.end.unwrap_or(0))).then(|| FlushedPages {
            segment: self.segment.clone(),
            end,
        })
    }
}

impl FlushedPages {
    /// Dirty pages stay, as do those that a socket refers to.
    pub fn evict(self) {
        if let Ok(file) = self.segment.file() {
            // After an error, the kernel evicts the pages when it needs memory.
            let _ = strandline_platform::evict(&file, 0, Some(self.end));
            // An upload may load the pages again, and checks nothing.
            self.segment.forget_checks();
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::scenario_tests::{append, batch};
    use crate::segment::is_cached;
    use crate::{LogConfig, OpenOptions, PartitionLog};

    #[test]
    fn only_the_front_of_a_flushed_segment_leaves_the_cache_and_stays_readable() {
        let directory = crate::read_tests::on_disk();
        let options = OpenOptions::new(LogConfig::default());
        let name = strandline_types::TopicPartition::new("t", 0);
        let mut log = PartitionLog::open(name, directory.path(), options).unwrap();
        let segment = log.view().segments[0].clone();
        let mut number = 0;
        while segment.bytes() < 2 * STEP_BYTES + 100_000 {
            append(&mut log, batch(1000, number)).unwrap();
            number += 1;
        }
        let written = std::fs::read(&segment.log_path).unwrap();
        let flush = SegmentFlush::begin(&segment);
        assert!(flush.pages_before(2 * STEP_BYTES).is_none());
        let pages = flush.pages_before(STEP_BYTES).unwrap();
        flush.run().unwrap();
        pages.evict();
        assert!(
            SegmentFlush::begin(&segment)
                .pages_before(STEP_BYTES)
                .is_none()
        );

        let file = segment.file().unwrap();
        assert!(is_cached(&*file, STEP_BYTES, 1));
        assert!(!is_cached(&*file, 0, 1));
        assert!(std::fs::read(&segment.log_path).unwrap() == written);
        assert!(
            !segment.checked.cover(0, 1),
            "these bytes come from the disk"
        );
    }
}
