//! Chooses the rows of a segment that is uploaded as a Parquet file.

use strandline_log::decode_transaction_index;
use strandline_table::RowRules;
use strandline_tiering::table::rows_start;
use strandline_tiering::upload::{Encoding, SegmentFiles, ValueDecoder};
use strandline_types::{RemoteFormat, RemoteLogSegmentMetadata};

use super::passes::RemoteLogManager;
use crate::RemoteLogError;

/// Makes the decoder of `value_json` for one segment of a topic.
#[doc(hidden)]
pub type ValueDecoders = Box<dyn Fn(&str) -> Box<dyn ValueDecoder> + Send + Sync>;

impl RemoteLogManager {
    /// `None` for a plain segment. `started` replaces `inputs`.
    pub(crate) fn encoding_of(
        &self,
        topic: &str,
        started: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
        inputs: &[RemoteLogSegmentMetadata],
    ) -> Result<Option<Box<Encoding>>, RemoteLogError> {
        let values = match started.id.format() {
            RemoteFormat::Segment => return Ok(None),
            RemoteFormat::Parquet => None,
            RemoteFormat::ParquetWithJson => self.value_decoders.as_ref().map(|make| make(topic)),
        };
        let image = self.node.quorum.image();
        let log = image.remote_state(started.partition);
        let rows_from = log.map_or(0, |log| rows_start(log, started.end_offset, inputs));
        let aborted = decode_transaction_index(&files.aborted_transactions);
        let aborted = aborted.ok_or_else(|| RemoteLogError::unknown_aborts(started.id))?;
        let aborted = aborted.into_iter();
        let aborted = aborted.map(|one| (one.producer_id, one.first_offset..one.last_offset));
        let rules = RowRules::new(started.partition.partition, rows_from, aborted);
        let encoders = self.tier.encoders.clone();
        Ok(Some(Box::new(Encoding::new(encoders, rules, values))))
    }
}
