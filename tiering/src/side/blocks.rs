//! The sections of a Parquet file's side object that differ from those of a plain segment.

use strandline_table::FileSummary;
use strandline_types::Offset;

use super::{SideBuilder, SideObject};

/// The kind of the section with the file's summary. Readers know the format by this section.
pub(super) const BLOCKS: u32 = 13;

impl SideBuilder {
    pub(crate) fn blocks(mut self, summary: &FileSummary) -> Self {
        self.sections.push((BLOCKS, summary.encode().into()));
        self
    }
}

impl SideObject {
    /// `None` for a plain segment.
    #[doc(hidden)]
    pub fn parquet_summary(&self) -> Option<FileSummary> {
        let (_, section) = self.sections.iter().find(|(kind, _)| *kind == BLOCKS)?;
        FileSummary::decode(section)
    }
}

/// A time index with an entry for each block that raises the timestamp. An entry has the block's end
/// offset, so a search for a later time begins in the next block.
pub(crate) fn time_index_of(summary: &FileSummary, base_offset: Offset) -> Vec<u8> {
    let mut index = Vec::new();
    let mut newest_ms = -1;
    for block in &summary.blocks {
        let relative = block.last_offset.saturating_sub(base_offset);
        if block.max_timestamp_ms > newest_ms
            && let Ok(relative) = u32::try_from(relative.saturating_add(1))
        {
            newest_ms = block.max_timestamp_ms;
            index.extend(newest_ms.to_be_bytes());
            index.extend(relative.to_be_bytes());
        }
    }
    index
}
