//! Loads a coordinator's state from its partition.

use strandline_log::{LogError, ReadError};
use strandline_node::runtime::clock::now;
use strandline_replica::partition::{Interest, Partition, Watch};
use strandline_types::Now;
use strandline_wire::batch::{
    BatchHeader, EndTransactionMarker, HeaderError, RecordError, Records, split_batches,
};
use thiserror::Error;

use super::machine::Machine;

const READ_BYTES: usize = 1 << 20;

#[derive(Debug, Error)]
pub(super) enum ReplayError {
    #[error(transparent)]
    Range(#[from] ReadError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a batch does not end where its length says")]
    Truncated,
}

/// Waits until this broker leads the partition, and every record that it found in the log is
/// committed. A coordinator must neither respond from records that may still be lost, nor miss
/// records that will stay.
pub(super) async fn wait_until_committed(partition: &Partition) {
    let watch = Watch::new(Interest::Committed);
    partition.watch(&watch, 0);
    let mut end = None;
    loop {
        if partition.is_leader() && !partition.is_offline() {
            let view = partition.view();
            let end = *end.get_or_insert(view.log_end_offset);
            if view.high_watermark >= end {
                return;
            }
        } else {
            end = None;
        }
        watch.woken().await;
    }
}

/// Replays the whole partition into `machine`.
pub(super) async fn replay<M: Machine>(
    machine: &mut M,
    partition: &Partition,
) -> Result<(), ReplayError> {
    let view = partition.view();
    let mut offset = view.local_log_start_offset;
    while offset < view.high_watermark {
        let slice = partition
            .slice(&view, offset, READ_BYTES, view.high_watermark)
            .await
            .inspect_err(|error| {
                if let ReadError::Log(error) = error {
                    partition.report(error);
                }
            })?;
        let Some(slice) = slice else { break };
        let read = partition.read_batches(slice).await;
        let bytes = read.inspect_err(|error| {
            partition.report(error);
        })?;
        for found in split_batches(&bytes) {
            let (at, header) = found?;
            let batch = bytes
                .get(at..at + header.size())
                .ok_or(ReplayError::Truncated)?;
            replay_batch(machine, header, batch, load_time(partition, &header))?;
            offset = header.end_offset();
        }
    }
    Ok(())
}

/// Sessions begin at the load of the last record. If a lost cluster wrote that record, they have
/// expired: a surviving member could otherwise commit offsets of records that were not restored.
fn load_time(partition: &Partition, header: &BatchHeader) -> Now {
    let mut now = now();
    if partition
        .restore()
        .is_some_and(|restore| header.partition_leader_epoch < restore.first_leader_epoch.0)
    {
        now.monotonic = now.monotonic.plus_ms(i32::MIN.into());
    }
    now
}

fn replay_batch<M: Machine>(
    machine: &mut M,
    header: BatchHeader,
    batch: &[u8],
    now: Now,
) -> Result<(), ReplayError> {
    if header.is_control() {
        if let Some(marker) = EndTransactionMarker::decode(&header, batch) {
            machine.load_end(header.producer_id, marker.result, now);
        }
        return Ok(());
    }
    let producer = header.is_transactional().then_some(header.producer_id);
    let mut records = Records::new(header, batch)?;
    while let Some(record) = records.next_record()? {
        if let Err(error) = machine.load(&record, producer, now) {
            tracing::debug!(offset = record.offset, %error, "a coordinator's record is skipped");
        }
    }
    Ok(())
}
