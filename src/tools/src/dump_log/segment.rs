//! Prints the batches and records of a segment in the format of Kafka's tool.

use bytes::{Buf, Bytes};
use strandline_table::{LogDecoder, is_parquet};
use strandline_wire::batch::{
    BATCH_HEADER_BYTES, BatchHeader, EndTransactionMarker, Record, Records, TimestampType,
    TransactionResult, split_batches, verify_crc,
};
use strandline_wire::compression::Compression;

use super::Options;
use super::source::Source;
use strandline_decode::internal::InternalRecord;

/// The least that one read or GET asks for.
const READ_BYTES: u64 = 4 << 20;

/// Continues after a corrupt batch whose length is plausible, and fails at the end.
pub(super) async fn dump(source: &Source, size: u64, options: &Options) -> Result<(), String> {
    let (mut position, mut ahead, mut result) = (0, Bytes::new(), Ok(()));
    let read = async |from: u64, least: u64| {
        source
            .read(from..size.min(from.saturating_add(least.max(READ_BYTES))))
            .await
    };
    if size > 0 {
        ahead = read(0, 0).await?;
    }
    if is_parquet(&ahead) {
        let dumped = dump_parquet(source, size, ahead, options).await;
        return dumped.map_err(|error| error.to_string());
    }
    while position < size {
        if ahead.len() < BATCH_HEADER_BYTES {
            ahead = read(position, 0).await?;
        }
        let left = size - position;
        let Some(header) = BatchHeader::decode(&ahead)
            .ok()
            .filter(|header| header.size() as u64 <= left)
        else {
            let name = source.name().rsplit('/').next().unwrap_or_default();
            println!("Found {left} invalid bytes at the end of {name}");
            return Err(format!("no whole batch begins at position {position}"));
        };
        let length = header.size() as u64;
        if options.max_bytes.is_some_and(|max| position + length > max) {
            break;
        }
        if ahead.len() < header.size() {
            ahead = read(position, length).await?;
        }
        let batch = ahead
            .get(..header.size())
            .ok_or("the file has become shorter")?;
        if let Err(reason) = print_batch(&header, batch, position, options) {
            result = result.and(Err(format!("the batch at position {position}: {reason}")));
        }
        ahead.advance(header.size());
        position += length;
    }
    result
}

#[derive(Debug, thiserror::Error)]
#[error("the block at position {position}: {reason}")]
struct UnreadableBlock {
    position: u64,
    reason: String,
}

/// Prints the batches as a consumer gets them. The position of a batch is that of its block.
async fn dump_parquet(
    source: &Source,
    size: u64,
    front: Bytes,
    options: &Options,
) -> Result<(), UnreadableBlock> {
    let mut decoder = LogDecoder::default();
    decoder.push(&front);
    let mut read_bytes = front.len() as u64;
    loop {
        let position = decoder.position();
        let at_block = |reason| UnreadableBlock { position, reason };
        match decoder.next_bytes().map_err(|e| at_block(e.to_string()))? {
            Some(_)
                if options
                    .max_bytes
                    .is_some_and(|max| decoder.position() > max) =>
            {
                return Ok(());
            }
            Some(batches) => {
                for (at, header) in split_batches(&batches).map_while(Result::ok) {
                    let batch = batches.get(at..at + header.size()).unwrap_or_default();
                    print_batch(&header, batch, position, options).map_err(at_block)?;
                }
            }
            None if read_bytes < size => {
                let end = size.min(read_bytes + READ_BYTES);
                decoder.push(&source.read(read_bytes..end).await.map_err(at_block)?);
                read_bytes = end;
            }
            None => {
                return decoder
                    .finish()
                    .map(drop)
                    .map_err(|e| at_block(e.to_string()));
            }
        }
    }
}

fn print_batch(
    header: &BatchHeader,
    batch: &[u8],
    position: u64,
    options: &Options,
) -> Result<(), String> {
    let verified = verify_crc(header, batch).map_err(|error| error.to_string());
    let horizon = header
        .delete_horizon_ms()
        .map_or(".empty".into(), |ms| format!("[{ms}]"));
    let codec = Compression::from_attributes(header.attributes);
    println!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: OptionalLong{horizon} position: {position} \
         {}: {} size: {} magic: 2 compresscodec: {} crc: {} isvalid: {}",
        header.base_offset,
        header.last_offset(),
        header.record_count,
        header.base_sequence,
        sequence(header, header.last_offset()),
        header.producer_id,
        header.producer_epoch,
        header.partition_leader_epoch,
        header.is_transactional(),
        header.is_control(),
        timestamp_name(header),
        header.max_timestamp,
        header.size(),
        codec.map_or("unknown".into(), |codec| format!("{codec:?}")
            .to_lowercase()),
        header.crc,
        verified.is_ok(),
    );
    if options.deep_iteration || prints_contents(options) {
        let mut records = Records::new(*header, batch).map_err(|error| error.to_string())?;
        while let Some(record) = records.next_record().map_err(|error| error.to_string())? {
            let mut line = String::from("|");
            if !options.skip_record_metadata {
                line += &metadata(header, batch, &record);
            }
            if prints_contents(options) && !header.is_control() {
                line += &contents(&record, options)?;
            }
            println!("{line}");
        }
    }
    verified
}

fn prints_contents(options: &Options) -> bool {
    options.print_data_log || options.offsets_decoder || options.transaction_log_decoder
}

fn timestamp_name(header: &BatchHeader) -> &'static str {
    match header.timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

/// Sequences wrap from `i32::MAX` to 0. The header may be corrupt.
fn sequence(header: &BatchHeader, offset: i64) -> i64 {
    match header.base_sequence {
        ..0 => -1,
        base => {
            offset
                .wrapping_sub(header.base_offset)
                .wrapping_add(base.into())
                & i64::from(i32::MAX)
        }
    }
}

fn metadata(header: &BatchHeader, batch: &[u8], record: &Record) -> String {
    let size = |bytes: Option<&Bytes>| bytes.map_or(-1, |bytes| bytes.len() as i64);
    let keys: Vec<_> = record
        .headers
        .iter()
        .map(|h| String::from_utf8_lossy(&h.key))
        .collect();
    let marker = EndTransactionMarker::decode(header, batch).map_or(String::new(), |marker| {
        let result = match marker.result {
            TransactionResult::Commit => "COMMIT",
            TransactionResult::Abort => "ABORT",
        };
        format!(
            " endTxnMarker: {result} coordinatorEpoch: {}",
            marker.coordinator_epoch
        )
    });
    format!(
        " offset: {} {}: {} keySize: {} valueSize: {} sequence: {} headerKeys: [{}]{marker}",
        record.offset,
        timestamp_name(header),
        record.timestamp,
        size(record.key.as_ref()),
        size(record.value.as_ref()),
        sequence(header, record.offset),
        keys.join(","),
    )
}

fn contents(record: &Record, options: &Options) -> Result<String, String> {
    let decoded = if options.offsets_decoder {
        InternalRecord::of_groups(record)?
    } else if options.transaction_log_decoder {
        Some(InternalRecord::of_transactions(record)?)
    } else {
        None
    };
    let Some(InternalRecord {
        key_type,
        key,
        version,
        value,
        ..
    }) = decoded
    else {
        let field = |name: &str, bytes: Option<&Bytes>| {
            bytes.map_or(String::new(), |bytes| {
                format!(" {name}: {}", String::from_utf8_lossy(bytes))
            })
        };
        return Ok(field("key", record.key.as_ref()) + &field("payload", record.value.as_ref()));
    };
    let value = value.map_or("<DELETE>".into(), |data| {
        format!(r#"{{"version":"{version}","data":{data}}}"#)
    });
    Ok(format!(
        r#" key: {{"type":"{key_type}","data":{key}}} payload: {value}"#
    ))
}
