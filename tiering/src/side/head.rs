//! The front of a side object, which has the sections that readers need. The key hashes behind it can be
//! larger than the records.

use std::ops::Range;

use bytes::Bytes;

use super::blocks::BLOCKS;
use super::{SectionEntry, SectionKind, SideObject, section_table};
use crate::{combine_crc32c, crc32c};

/// Enough for the indexes at the default `index.interval.bytes`.
pub(crate) fn head_bytes(log_bytes: u64) -> u64 {
    4096 + log_bytes / 128
}

#[derive(Debug)]
pub(crate) enum Head {
    Complete(SideObject),
    /// The sections end at this position.
    Short(u64),
}

impl Head {
    /// `None` if the bytes are not the front of the object with the recorded CRC.
    pub fn decode(front: &Bytes, wanted_crc: u32) -> Option<Self> {
        let mut table = checked_table(front, wanted_crc)?;
        table.retain(|entry| {
            entry.kind <= SectionKind::ChunkChecksums as u32
                || [SectionKind::AbortedTransactions as u32, BLOCKS].contains(&entry.kind)
        });
        match table.last()?.range.end {
            end if end > front.len() => Some(Self::Short(end as u64)),
            _ => SideObject::from_sections(front, &table)
                .ok()
                .map(Self::Complete),
        }
    }
}

/// The places of the indexes in a side object, for a lookup that reads only parts of them.
#[doc(hidden)]
#[derive(Debug)]
pub struct IndexPlaces {
    pub offsets: Range<u64>,
    pub times: Range<u64>,
    /// The front has the whole time index, and its CRC holds.
    pub are_times_checked: bool,
}

impl IndexPlaces {
    /// `None` if the bytes are not the front of the object with the recorded CRC. Also `None` if the
    /// indexes may be copies of local files, whose entries follow no exact rule (ADR 21).
    pub fn decode(front: &[u8], wanted_crc: u32) -> Option<Self> {
        let table = checked_table(front, wanted_crc)?;
        let section = |kind: SectionKind| table.iter().find(|entry| entry.kind == kind as u32);
        // Both sections are younger than the derived indexes.
        section(SectionKind::Segment).or(section(SectionKind::TopicName))?;
        let place = |entry: &SectionEntry| entry.range.start as u64..entry.range.end as u64;
        let times = section(SectionKind::TimeIndex)?;
        let bytes = front.get(times.range.clone());
        Some(Self {
            offsets: place(section(SectionKind::OffsetIndex)?),
            times: place(times),
            are_times_checked: bytes.is_some_and(|bytes| crc32c(bytes) == times.crc),
        })
    }
}

/// The table has no CRC of its own. Together with those of the sections, it must give the object's.
fn checked_table(front: &[u8], wanted_crc: u32) -> Option<Vec<SectionEntry>> {
    let table = section_table(front)?;
    let table_crc = crc32c(front.get(..table.first()?.range.start)?);
    let filled = table.iter().filter(|entry| !entry.range.is_empty());
    let crc = filled.fold(table_crc, |crc, entry| {
        combine_crc32c(crc, entry.crc, entry.range.len() as u64)
    });
    (crc == wanted_crc).then_some(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::side::SideBuilder;

    #[test]
    fn the_front_needs_no_keys_and_shows_every_flipped_bit() {
        let object = SideBuilder::default()
            .section(SectionKind::TimeIndex, "")
            .section(SectionKind::ChunkChecksums, vec![1; 8])
            .section(SectionKind::AbortedTransactions, "aborted")
            .section(SectionKind::Keys, vec![7; 1000])
            .build();
        let end = object.len() - 1000;
        let decode = |front: &[u8]| Head::decode(&Bytes::copy_from_slice(front), crc32c(&object));
        assert!(
            matches!(decode(&object[..end]), Some(Head::Complete(side)) if side.section(SectionKind::AbortedTransactions).unwrap() == "aborted")
        );
        assert!(matches!(decode(&object[..end - 1]), Some(Head::Short(at)) if at == end as u64));
        for bit in 0..end * 8 {
            let mut front = object[..end].to_vec();
            front[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&front).is_none(), "{bit}");
        }
    }
}
