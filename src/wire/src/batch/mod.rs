//! Record batch v2 (KIP-98): a view of the header, validation without copying, a walk over records, and a builder.

mod builder;
mod compacted;
mod faults;
mod fields;
mod form;
mod header;
mod input;
mod marker;
mod record;
mod validate;
mod varint;
#[cfg(test)]
mod walk_tests;

#[doc(hidden)]
pub use builder::put_unsigned;
pub use builder::{BatchBuilder, RecordToWrite};
pub use compacted::{Compacted, DeleteHorizon, compacted, compacted_with, emptied, placeholder};
pub use faults::{FaultReason, MAX_LISTED_FAULT_BYTES, RecordFault, RecordFaults};
pub use form::{FormError, check_form};
pub use header::{
    BATCH_HEADER_BYTES, BatchHeader, HeaderError, TimestampType, increment_sequence,
    patch_for_append, write_mirrored,
};
pub use marker::{EndTransactionMarker, TransactionResult};
pub use record::{Record, RecordError, RecordHeader, RecordView, Records};
#[doc(hidden)]
pub use validate::DecompressionLimits;
pub use validate::{
    BatchError, BatchOrigin, BatchRules, ValidatedBatch, split_batches, validate_batch,
    validate_small_batch, verify_crc,
};

/// CRC-32C as Kafka uses it (Castagnoli).
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}
