//! The segments that retention or the log cleaner has removed while the journal had ranges of them.
//!
//! A copy of the log directory finds segments by name. Once a log is truncated below such a segment,
//! a later file may get its name, and must not get its ranges.

use std::path::Path;
use std::sync::{Arc, Weak};

use strandline_types::Offset;
use strandline_types::sync::Mutex;

use super::Journal;
use crate::checkpoint::sync_directory;
use crate::durability::FileId;
use crate::error::LogError;
use crate::segment::Segment;

/// Only the highest segment is kept, because its ranges are the last to leave the journal.
#[derive(Debug, Default)]
pub(crate) struct RemovedSegments {
    end_offset: Offset,
    highest: Option<(FileId, Weak<Mutex<Journal>>)>,
}

impl RemovedSegments {
    /// `segments` ascend, and end at `end_offset`.
    pub fn note(&mut self, segments: &[Arc<Segment>], end_offset: Offset) {
        let journaled = segments.iter().rev().find_map(|segment| {
            let journal = segment.durability.journal()?;
            Some((segment.file_id(), Arc::downgrade(&journal)))
        });
        if journaled.is_some() && end_offset >= self.end_offset {
            self.end_offset = end_offset;
            self.highest = journaled;
        }
    }

    /// Precedes a truncation at `offset` of the log in `directory`. The journal knows no partition's
    /// earlier files, so all of it is cleared. Only an unclean election or a mirror's repair truncates
    /// so far.
    pub fn withdraw_from(&mut self, offset: Offset, directory: &Path) -> Result<(), LogError> {
        if offset >= self.end_offset {
            return Ok(());
        }
        if let Some((file, journal)) = &self.highest
            && let Some(journal) = journal.upgrade()
        {
            sync_directory(directory).map_err(LogError::io(directory))?;
            let mut journal = journal.lock();
            if journal.has_ranges(*file) {
                journal.clear()?;
            }
        }
        *self = Self::default();
        Ok(())
    }
}
