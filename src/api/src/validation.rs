//! Checks a batch of a producer against its topic's settings.

use bytes::Bytes;
use strandline_metadata::config::{TopicConfig, topic_value};
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::Partition;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{
    BatchError, BatchRules, DecompressionLimits, TimestampType, ValidatedBatch,
};
use strandline_wire::compression::Compression;
use strandline_wire::produce::ProducePartitionResponse;

use super::Call;

fn rules(config: &TopicConfig) -> BatchRules {
    let compression = match config.compression_type.as_str() {
        "uncompressed" => Some(Compression::None),
        // `producer` is no codec.
        name => Compression::from_name(name),
    };
    let timestamp_type = if config.message_timestamp_type == "LogAppendTime" {
        TimestampType::LogAppendTime
    } else {
        TimestampType::CreateTime
    };
    BatchRules {
        max_message_bytes: config.max_message_bytes.max(0) as usize,
        compacted: config.cleanup_policy.compact,
        timestamp_type,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        compression,
    }
}

pub(crate) type Validated = Result<ValidatedBatch, Box<ProducePartitionResponse>>;

/// The limits of a compressed batch for the partition's topic.
pub(crate) fn decompression_limits(call: &Call, partition: &Partition) -> DecompressionLimits {
    let image = call.image();
    let overrides = image.topic_configs(&partition.topic_partition.topic);
    let value = topic_value(
        "max.decompressed.message.bytes",
        overrides,
        &call.services.node.config(),
    );
    let record_bytes = value.and_then(|value| value.trim().parse().ok());
    DecompressionLimits {
        record_bytes: record_bytes.unwrap_or(u64::MAX),
        ..DecompressionLimits::WIDEST
    }
}

pub(crate) fn validate(
    partition: &Partition,
    records: &Bytes,
    limits: DecompressionLimits,
) -> Validated {
    let checked = limits.validate(records, &rules(&partition.config()), now_ms());
    answered(partition, checked)
}

/// The same; `None` where more than `most_plain_bytes` come out of a compressed batch.
pub(crate) fn validate_small(
    partition: &Partition,
    records: &Bytes,
    limits: DecompressionLimits,
    most_plain_bytes: u64,
) -> Option<Validated> {
    let limits = DecompressionLimits {
        batch_bytes: most_plain_bytes,
        ..limits
    };
    let rules = rules(&partition.config());
    let checked = limits.validate_if_small(records, &rules, now_ms())?;
    Some(answered(partition, checked))
}

fn answered(partition: &Partition, checked: Result<ValidatedBatch, BatchError>) -> Validated {
    let fail =
        |code, message: String| Box::new(ProducePartitionResponse::error(0, code, Some(message)));
    let batch = checked.map_err(|error| {
        let mut failed = fail(error.code(), error.to_string());
        failed.record_errors = error
            .faults()
            .iter()
            .map(|fault| (fault.index, fault.reason.to_string()))
            .collect();
        // Kafka's answers to these two have no log start.
        let bare = [ErrorCode::CorruptMessage, ErrorCode::MessageTooLarge];
        if !bare.contains(&failed.error) {
            failed.log_start_offset = partition.view().log_start_offset;
        }
        failed
    })?;
    Ok(batch)
}
