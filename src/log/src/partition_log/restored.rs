//! Logs that were made from a restore point.

use strandline_types::Offset;

use super::PartitionLog;
use crate::LogError;

impl PartitionLog {
    /// Continues at `offset`, where compaction had removed the last batches before it.
    pub fn skip_to(&mut self, offset: Offset) -> Result<(), LogError> {
        let end = self.log_end_offset;
        if offset <= end {
            return Ok(());
        }
        self.log_end_offset = offset;
        self.roll().inspect_err(|_| self.log_end_offset = end)
    }

    /// The records below `offset` were written to another topic. Their producers count their sequences
    /// anew for this one, and a new batch must not pass for a duplicate of an old one.
    pub fn forget_sequences_below(&mut self, offset: Offset) {
        self.first_own_offset = offset;
        if offset > 0 {
            self.producers.forget_below(offset);
        }
    }
}
