//! The marks in the last page of a recycled file, which say where its segment ends.
//!
//! The checks of a batch cannot tell that. Old records may contain bytes that look like the next
//! batch, and a torn write can put a new base offset in front of an old batch, whose CRC still holds.
//! `docs/FORMATS.md` has the format.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::{Buf, BufMut};
use crc_fast::{CrcAlgorithm, Digest};
use strandline_wire::batch::crc32c;
use uuid::Uuid;

use super::PAGE_BYTES;

/// One mark belongs to the last flush, one to the flush in flight, and one to later writes.
pub(super) const SLOTS: u64 = 4;
/// Each mark has a sector of its own.
pub(super) const SLOT_BYTES: u64 = 512;
const MARK_BYTES: usize = 44;
const READ_BYTES: u64 = 1 << 20;

/// The first `bytes` of a segment, and their CRC-32C.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub bytes: u64,
    pub crc: u32,
}

impl Prefix {
    pub fn extended(self, more: &[u8]) -> Self {
        let state = u64::from(!self.crc);
        let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, state);
        digest.update(more);
        Self {
            bytes: self.bytes.saturating_add(more.len() as u64),
            crc: digest.finalize() as u32,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EndMark {
    /// Flushed in this file before the mark was written.
    pub durable: Prefix,
    /// Written before the mark, but the disk may get the mark first.
    pub written: Prefix,
}

impl EndMark {
    pub fn encode(self, salt: Uuid) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(MARK_BYTES);
        bytes.put_u128(salt.as_u128());
        for prefix in [self.durable, self.written] {
            bytes.put_u64(prefix.bytes);
            bytes.put_u32(prefix.crc);
        }
        bytes.put_u32(crc32c(&bytes));
        bytes
    }

    fn decode(slot: &[u8], salt: Uuid) -> Option<Self> {
        let (mut fields, crc) = slot.get(..MARK_BYTES)?.split_last_chunk()?;
        let is_valid = crc32c(fields) == u32::from_be_bytes(*crc)
            && fields.try_get_u128().ok()? == salt.as_u128();
        let mut prefix = || {
            Some(Prefix {
                bytes: fields.try_get_u64().ok()?,
                crc: fields.try_get_u32().ok()?,
            })
        };
        is_valid.then_some(Self {
            durable: prefix()?,
            written: prefix()?,
        })
    }
}

/// The last bytes of the segment in a recycled file: those that are not known to be durable.
/// `None` if the file has no mark with this salt, so that all of it belongs to the segment.
pub(super) fn find_tail(file: &File, salt: Uuid) -> io::Result<Option<Range<u64>>> {
    let Some(capacity) = file.metadata()?.len().checked_sub(PAGE_BYTES) else {
        return Ok(None);
    };
    let mut buffer = vec![0; PAGE_BYTES as usize];
    file.read_exact_at(&mut buffer, capacity)?;
    let slots = buffer.chunks(SLOT_BYTES as usize);
    let marks = slots.filter_map(|slot| EndMark::decode(slot, salt));
    let mut marks: Vec<_> = marks.filter(|m| m.written.bytes <= capacity).collect();
    let Some(durable) = marks.iter().map(|m| m.durable).max_by_key(|p| p.bytes) else {
        return Ok(None);
    };
    marks.sort_unstable_by_key(|mark| mark.written.bytes);
    let mut read = durable;
    let mut end = durable.bytes;
    for EndMark { written, .. } in marks {
        while read.bytes < written.bytes {
            let left = written.bytes.saturating_sub(read.bytes);
            buffer.resize(left.min(READ_BYTES) as usize, 0);
            file.read_exact_at(&mut buffer, read.bytes)?;
            read = read.extended(&buffer);
        }
        if read == written {
            end = written.bytes;
        }
    }
    Ok(Some(durable.bytes..end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_has_its_documented_bytes_and_needs_its_salt() {
        let durable = Prefix::default().extended(b"1234");
        let mark = EndMark {
            durable,
            written: durable.extended(b"56789"),
        };
        let salt = Uuid::from_u128(0xab);
        let mut bytes = mark.encode(salt);
        let fields = [
            &0xab_u128.to_be_bytes()[..],
            &4_u64.to_be_bytes(),
            &crc32c(b"1234").to_be_bytes(),
            &9_u64.to_be_bytes(),
            &[0xe3, 0x06, 0x92, 0x83],
        ]
        .concat();
        assert_eq!(
            bytes,
            [&fields[..], &crc32c(&fields).to_be_bytes()].concat()
        );
        assert_eq!(EndMark::decode(&bytes, salt), Some(mark));
        assert_eq!(EndMark::decode(&bytes, Uuid::from_u128(0xac)), None);
        bytes[23] ^= 1;
        assert_eq!(EndMark::decode(&bytes, salt), None);
    }
}
