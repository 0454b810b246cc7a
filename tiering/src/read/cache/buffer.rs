//! Memory for chunks, outside the allocator.
//!
//! glibc keeps freed memory in the arena of the thread that allocated it. Every thread that loads
//! chunks would therefore grow to the size of the whole cache. Mapped pages return to the kernel,
//! and a short free list saves most of the page faults.

use std::collections::VecDeque;

use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};
use strandline_types::sync::Mutex;

/// Smaller buffers come from the allocator, because a process may have only 65 530 mappings.
const MIN_MAPPED_BYTES: usize = 64 << 10;
/// Mappings are multiples of this, so that the ends of segments share sizes.
const SIZE_STEP_BYTES: usize = 16 << 10;
const MAX_FREE_BYTES: usize = 32 << 20;

static FREE: Mutex<FreeList> = Mutex::new(FreeList::new());

/// The bytes of the mappings that wait to be used again.
pub(super) fn free_bytes() -> usize {
    FREE.lock().bytes
}

/// Unused mappings, the oldest first.
struct FreeList {
    mappings: VecDeque<MmapMut>,
    bytes: usize,
}

impl FreeList {
    const fn new() -> Self {
        Self {
            mappings: VecDeque::new(),
            bytes: 0,
        }
    }

    fn take(&mut self, bytes: usize) -> Option<MmapMut> {
        let position = self.mappings.iter().rposition(|one| one.len() == bytes)?;
        self.bytes -= bytes;
        self.mappings.remove(position)
    }

    /// Returns the surplus, which the caller unmaps outside the lock.
    fn put(&mut self, mapping: MmapMut) -> Vec<MmapMut> {
        self.bytes += mapping.len();
        self.mappings.push_back(mapping);
        let mut surplus = Vec::new();
        while self.bytes > MAX_FREE_BYTES
            && let Some(oldest) = self.mappings.pop_front()
        {
            self.bytes -= oldest.len();
            surplus.push(oldest);
        }
        surplus
    }
}

/// A buffer of a fixed length. A new one may hold old bytes, so the caller must fill all of it.
pub(super) struct Buffer {
    mapping: Option<MmapMut>,
    /// Used without a mapping.
    heap: Vec<u8>,
    length: usize,
}

impl Buffer {
    pub fn new(length: usize) -> Self {
        let mapping = length
            .checked_next_multiple_of(SIZE_STEP_BYTES)
            .filter(|_| length >= MIN_MAPPED_BYTES)
            .and_then(|bytes| {
                let free = FREE.lock().take(bytes);
                free.or_else(|| MmapOptions::new().len(bytes).populate().map_anon().ok())
            });
        Self {
            heap: vec![0; if mapping.is_some() { 0 } else { length }],
            mapping,
            length,
        }
    }

    pub fn copy_of(bytes: &[u8]) -> Bytes {
        let mut buffer = Self::new(bytes.len());
        buffer.fill_from(0, bytes);
        Bytes::from_owner(buffer)
    }

    /// Copies as many bytes as fit at `position`.
    pub fn fill_from(&mut self, position: usize, mut bytes: &[u8]) {
        let rest = self.as_mut().get_mut(position..).unwrap_or_default();
        drop(std::io::Read::read(&mut bytes, rest));
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        let bytes = self.mapping.as_deref().unwrap_or(&self.heap);
        bytes.get(..self.length).unwrap_or_default()
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        let bytes = self.mapping.as_deref_mut().unwrap_or(&mut self.heap);
        bytes.get_mut(..self.length).unwrap_or_default()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let surplus = self.mapping.take().map(|one| FREE.lock().put(one));
        drop(surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_has_exactly_its_bytes() {
        for length in [0, 1, MIN_MAPPED_BYTES + 1, MIN_MAPPED_BYTES + 2, 1 << 20] {
            let bytes: Vec<u8> = (0..length).map(|at| (at ^ length) as u8).collect();
            assert!(Buffer::copy_of(&bytes) == bytes, "{length}");
        }
    }

    #[test]
    fn the_free_list_keeps_the_newest_mappings_within_its_limit() {
        let mut list = FreeList::new();
        let half = MAX_FREE_BYTES / 2;
        let mut put = |bytes| list.put(MmapMut::map_anon(bytes).unwrap()).len();
        assert_eq!([put(half), put(SIZE_STEP_BYTES), put(half)], [0, 0, 1]);
        assert!(list.take(half).is_some() && list.take(half).is_none());
        assert_eq!(list.bytes, SIZE_STEP_BYTES);
    }
}
