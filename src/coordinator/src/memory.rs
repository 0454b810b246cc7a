//! The bytes that coordinators keep: of groups the members with their metadata and assignments, requests that wait, and positions;
//! of transactional ids their states and partitions.
//!
//! One [`GroupMemory`] is shared by all coordinators of a process. A [`Share`] is the part of one group, or of the ids of one
//! coordinator; it is given back when its owner is dropped. Records of the log are always loaded: only requests are refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory for all groups of a process.
#[derive(Debug)]
pub struct GroupMemory {
    limit: usize,
    used: AtomicUsize,
    refused: AtomicUsize,
}

impl GroupMemory {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
        }
    }

    /// Bytes that groups have now, and the limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.used.load(Ordering::Relaxed), self.limit)
    }

    /// How often a request found no room.
    pub fn refused(&self) -> usize {
        self.refused.load(Ordering::Relaxed)
    }

    /// Takes memory for a share partition; `None` if the limit is reached.
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        self.has_room_for(bytes).then(|| {
            let mut share = Share::none(self.clone());
            share.set(bytes);
            Reservation {
                share,
                base_bytes: bytes,
            }
        })
    }

    /// Whether what nobody needs is given up now, and not only when positions are looked at for expiry.
    pub(crate) fn is_scarce(&self) -> bool {
        let (used, limit) = self.usage();
        used > limit / 2
    }

    /// Whether groups may have so many bytes more.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        let (used, limit) = self.usage();
        let fits = used.saturating_add(bytes) <= limit;
        if !fits {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        fits
    }
}

/// The part of one group.
#[derive(Debug)]
pub(crate) struct Share {
    memory: Arc<GroupMemory>,
    bytes: usize,
}

impl Share {
    pub fn none(memory: Arc<GroupMemory>) -> Self {
        Self { memory, bytes: 0 }
    }

    pub fn set(&mut self, bytes: usize) {
        if bytes > self.bytes {
            let more = bytes - self.bytes;
            self.memory.used.fetch_add(more, Ordering::Relaxed);
        } else {
            let less = self.bytes - bytes;
            self.memory.used.fetch_sub(less, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }

    pub fn memory(&self) -> &GroupMemory {
        &self.memory
    }
}

impl Clone for Share {
    fn clone(&self) -> Self {
        let mut own = Self::none(self.memory.clone());
        own.set(self.bytes);
        own
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Memory that is returned when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    share: Share,
    base_bytes: usize,
}

impl Reservation {
    /// Counts `bytes` on top of those that were reserved.
    pub(crate) fn set_further(&mut self, bytes: usize) {
        self.share.set(self.base_bytes + bytes);
    }
}
