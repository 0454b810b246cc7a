//! Chooses the rows of a segment that is uploaded as a Parquet file.

use strandline_log::decode_transaction_index;
use strandline_metadata::ClusterImage;
use strandline_table::RowRules;
use strandline_tiering::table::rows_start;
use strandline_tiering::upload::{Encoding, SegmentFiles, ValueDecoder};
use strandline_types::{RemoteFormat, RemoteLogSegmentMetadata};

use super::passes::RemoteLogManager;
use crate::RemoteLogError;

/// Makes the decoder of `value_json` for one segment of a topic.
#[doc(hidden)]
pub type ValueDecoders = Box<dyn Fn(&str, RegistryOutage) -> Box<dyn ValueDecoder> + Send + Sync>;

/// The conduct of an upload that needs a schema while the registry is down.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryOutage {
    /// A disk or an erasure waits for the upload, so it goes on without the schema in the end.
    WaitAnHour,
    /// The upload would replace a file that may have the decoded values.
    Wait,
}

impl RemoteLogManager {
    /// `None` for a plain segment.
    pub(crate) fn encoding_of(
        &self,
        (topic, outage): (&str, RegistryOutage),
        started: &RemoteLogSegmentMetadata,
        files: &SegmentFiles,
    ) -> Result<Option<Box<Encoding>>, RemoteLogError> {
        let values = match started.id.format() {
            RemoteFormat::Segment => return Ok(None),
            RemoteFormat::Parquet => None,
            RemoteFormat::ParquetWithJson => self.value_decoders.as_ref(),
        };
        let rules = row_rules(&self.node.quorum.image(), started, files);
        let rules = rules.ok_or_else(|| RemoteLogError::unknown_aborts(started.id))?;
        let values = values.map(|make| make(topic, outage));
        let encoders = self.tier.encoders.clone();
        Ok(Some(Box::new(Encoding::new(encoders, rules, values))))
    }
}

/// `None` if the list of aborted transactions is unreadable.
pub(crate) fn row_rules(
    image: &ClusterImage,
    started: &RemoteLogSegmentMetadata,
    files: &SegmentFiles,
) -> Option<RowRules> {
    let log = image.remote_state(started.partition);
    let offsets = started.base_offset..started.end_offset;
    let rows_from = log.map_or(0, |log| rows_start(log, offsets));
    let aborted = decode_transaction_index(&files.aborted_transactions)?.into_iter();
    let aborted = aborted.map(|one| (one.producer_id, one.first_offset..one.last_offset));
    Some(RowRules::new(
        started.partition.partition,
        rows_from,
        aborted,
    ))
}
