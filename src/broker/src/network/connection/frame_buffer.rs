//! The buffer of a large frame, which grows with the bytes that arrive.
//!
//! Slow frames fill most of the request pool. glibc would keep that much in the arena of each thread,
//! with holes between the frames. So a slow frame gets a mapping of its own, in which only the
//! pages that have arrived are resident. A prompt frame stays on the heap, which saves page faults.

use std::io;

use bytes::{BufMut, Bytes};
use memmap2::MmapMut;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The first piece of a buffer on the heap. A batch of ordinary size fits, and is neither moved
/// while it arrives nor read in small pieces.
const FIRST_PIECE_BYTES: usize = 1 << 20;
/// Smaller frames stay on the heap, because a process may have only 65 530 mappings.
const MIN_MAPPED_BYTES: usize = 64 << 10;

pub(super) enum FrameBuffer {
    Heap(Vec<u8>),
    Mapped { pages: MmapMut, filled: usize },
}

impl FrameBuffer {
    /// The buffer of a frame of `length` bytes that begins with `head`.
    pub fn new(head: &[u8], length: usize, is_slow: bool) -> Self {
        if is_slow && let Some(mapped) = Self::mapped(head, length) {
            return mapped;
        }
        let mut body = Vec::with_capacity(length.min(FIRST_PIECE_BYTES));
        body.extend_from_slice(head);
        Self::Heap(body)
    }

    fn mapped(head: &[u8], length: usize) -> Option<Self> {
        // A long copy would delay the other connections of the thread.
        if length < MIN_MAPPED_BYTES || head.len() > FIRST_PIECE_BYTES {
            return None;
        }
        let mut pages = MmapMut::map_anon(length).ok()?;
        // The advice fails only where the kernel has no huge pages.
        #[cfg(target_os = "linux")]
        let _ = pages.advise(memmap2::Advice::NoHugePage);
        let filled = head.len();
        pages.get_mut(..filled)?.copy_from_slice(head);
        Some(Self::Mapped { pages, filled })
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Heap(body) => body.len(),
            Self::Mapped { filled, .. } => *filled,
        }
    }

    /// Returns the memory beyond `covered_bytes` of a slow frame of `length` bytes.
    pub fn trim(&mut self, covered_bytes: usize, length: usize) {
        let Self::Heap(body) = self else { return };
        match Self::mapped(body, length) {
            Some(mapped) => *self = mapped,
            None => body.shrink_to(covered_bytes),
        }
    }

    /// Reads until the buffer holds `end` bytes, and not a byte more. A caller that stops waiting loses no byte.
    pub async fn read_to(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        end: usize,
    ) -> io::Result<()> {
        while self.len() < end {
            let read = match self {
                Self::Heap(body) => {
                    let missing = end - body.len();
                    if body.capacity() == body.len() {
                        body.reserve_exact(missing.min(body.len().max(FIRST_PIECE_BYTES)));
                    }
                    socket.read_buf(&mut body.limit(missing)).await?
                }
                Self::Mapped { pages, filled } => {
                    let rest = pages.get_mut(*filled..end).unwrap_or_default();
                    let read = socket.read(rest).await?;
                    *filled += read;
                    read
                }
            };
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// The frame must be complete.
    pub fn freeze(self) -> Bytes {
        match self {
            Self::Heap(body) => body.into(),
            Self::Mapped { pages, filled } => {
                debug_assert_eq!(filled, pages.len());
                Bytes::from_owner(pages)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_that_turns_slow_leaves_the_heap_with_its_bytes() {
        for (length, is_mapped) in [(20_000, false), (900_001, true), (3 << 20, false)] {
            let stream: Vec<u8> = (0..=250).cycle().take(length + 7).collect();
            let (head, mut socket) = stream.split_at(100);
            let mut body = FrameBuffer::new(head, length, false);
            body.read_to(&mut socket, length / 2).await.unwrap();
            body.trim(length / 2, length);
            assert_eq!(matches!(body, FrameBuffer::Mapped { .. }), is_mapped);
            assert!(body.read_to(&mut &[][..], length).await.is_err());
            body.read_to(&mut socket, length).await.unwrap();
            assert!(body.freeze() == stream[..length] && socket.len() == 7);
        }
    }
}
