//! The file `transaction-index-checkpoint` of a partition's directory: a checksum of each sealed segment's transaction index.
//!
//! A `.txnindex` has no checksum, and a segment without aborted transactions has no such file. Only the batches show
//! that an index was removed or shortened. This file saves a start from reading them (`transaction_repair.rs`).
//!
//! Crash consistency: the file may be missing or lag. A line that does not fit its segment only costs a scan.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use strandline_types::Offset;
use strandline_wire::batch::crc32c;

use crate::checkpoint::{entries, write_atomically};
use crate::error::LogError;
use crate::segment::Segment;
use crate::transaction_index::encode_transaction_index;

pub(crate) const CHECKPOINT: &str = "transaction-index-checkpoint";

/// Base offset, end offset and bytes of a sealed segment.
type Extent = (Offset, Offset, u64);

/// The number of entries of a transaction index, and the CRC-32C of its bytes.
pub(crate) type Checksum = (usize, u32);

/// `None` where the file is no index.
pub(crate) fn checksum(segment: &Segment) -> Result<Option<Checksum>, LogError> {
    let index = &segment.transaction_index;
    match index.read() {
        Ok(all) => Ok(Some((all.len(), crc32c(&encode_transaction_index(&all))))),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        Err(error) => Err(LogError::io(&index.path)(error)),
    }
}

/// The checkpoint of one log.
#[derive(Debug, Default)]
pub(crate) struct TransactionChecksums {
    stored: HashMap<Extent, Checksum>,
    /// The segments whose checksums this process has computed, each with its number of truncations by then.
    computed: HashMap<Extent, (Weak<Segment>, u64)>,
    /// The segments at the last update.
    seen: Weak<Vec<Arc<Segment>>>,
    /// The log has had transactions. Other logs get no file.
    pub is_needed: bool,
}

impl TransactionChecksums {
    /// A missing or corrupt file knows no segment.
    pub fn read(directory: &Path) -> Result<Self, LogError> {
        let path = directory.join(CHECKPOINT);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(LogError::io(&path))?,
        };
        Ok(Self {
            stored: parse(&bytes).unwrap_or_default(),
            is_needed: !bytes.is_empty(),
            ..Self::default()
        })
    }

    pub fn stored(&self, segment: &Segment, end_offset: Offset) -> Option<Checksum> {
        let extent = (segment.base_offset, end_offset, segment.bytes());
        self.stored.get(&extent).copied()
    }

    /// Whether the log has other segments than at the last call.
    pub fn have_changed(&mut self, segments: &Arc<Vec<Arc<Segment>>>) -> bool {
        let before = std::mem::replace(&mut self.seen, Arc::downgrade(segments));
        !before.ptr_eq(&self.seen)
    }

    /// Whether [`Self::have_changed`] has seen these segments.
    pub fn has_seen(&self, segments: &Arc<Vec<Arc<Segment>>>) -> bool {
        std::ptr::eq(self.seen.as_ptr(), Arc::as_ptr(segments))
    }

    /// Writes the file if it lacks the checksum of a sealed segment. The indexes were verified at the start, or written since.
    pub fn update(&mut self, directory: &Path, segments: &[Arc<Segment>]) -> Result<(), LogError> {
        let (mut now, mut computed) = (Vec::new(), HashMap::new());
        for (segment, next) in segments.iter().zip(segments.iter().skip(1)) {
            let extent = (segment.base_offset, next.base_offset, segment.bytes());
            let state = (
                Arc::downgrade(segment),
                segment.durability.now().truncations,
            );
            let is_same = |(known, truncations): &(Weak<Segment>, u64)| {
                known.ptr_eq(&state.0) && *truncations == state.1
            };
            let sum = if self.computed.get(&extent).is_some_and(is_same) {
                self.stored.get(&extent).copied()
            } else {
                checksum(segment)?
            };
            now.extend(sum.map(|sum| (extent, sum)));
            computed.insert(extent, state);
        }
        if now
            .iter()
            .any(|(extent, sum)| self.stored.get(extent) != Some(sum))
        {
            let path = directory.join(CHECKPOINT);
            write_atomically(&path, format(&now).as_bytes()).map_err(LogError::io(&path))?;
        }
        (self.stored, self.computed) = (now.into_iter().collect(), computed);
        Ok(())
    }
}

fn format(lines: &[(Extent, Checksum)]) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for ((base_offset, end_offset, bytes), (count, crc)) in lines {
        text.push_str(&format!(
            "{base_offset} {end_offset} {bytes} {count} {crc}\n"
        ));
    }
    text
}

fn parse(bytes: &[u8]) -> Option<HashMap<Extent, Checksum>> {
    let lines = entries(std::str::from_utf8(bytes).ok()?)?;
    let line = |line: &str| {
        let mut words = line.split(' ');
        let (base_offset, end_offset) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let extent = (base_offset, end_offset, words.next()?.parse().ok()?);
        Some((
            extent,
            (words.next()?.parse().ok()?, words.next()?.parse().ok()?),
        ))
    };
    lines.map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoint_has_a_line_for_each_segment() {
        let lines = [((0, 40, 900), (2, 77)), ((40, 55, 300), (0, 0))];
        let text = format(&lines);
        assert_eq!(text, "0\n2\n0 40 900 2 77\n40 55 300 0 0\n");
        assert_eq!(parse(text.as_bytes()), Some(lines.into()));
        assert_eq!(parse(b"0\n2\n0 40 900 2 77\n"), None);
    }
}
