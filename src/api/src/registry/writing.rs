//! Appends the records of a change, against the state at the end of the log.
//!
//! | a crash or a cancellation | leaves | repaired by |
//! |---|---|---|
//! | after a reservation | unused ids | nobody; they stay unused |
//! | after an append | records that may still be committed | the next change, which waits for them |
//! | between the batches of one change | its first records, which are valid alone | the repeated request |

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use strandline_metadata::registry::{RegistryCommand, SCHEMAS_TOPIC};
use strandline_node::runtime::clock::now_ms;
use strandline_registry::{Change, Finished, Record, RegistryError, Response};
use strandline_replica::partition::Acks;
use strandline_wire::batch::{BatchBuilder, RecordToWrite, ValidatedBatch};
use strandline_wire::compression::Compression;

use super::ownership::{require_claim, submit};
use super::replay::{Leadership, catch_up};
use super::{Outcome, max_bytes};
use crate::Call;
use crate::produce::check_capacity;

/// Below the default limits of consumers and of other registries. A larger record has its own batch.
const BATCH_BYTES: usize = 512 << 10;
const POLL: Duration = Duration::from_millis(5);

pub(super) struct ReservedIds {
    leadership: Leadership,
    unused: Range<i32>,
}

/// `None` if the request must be decided again. `audit` runs before the append.
pub(super) async fn commit(
    call: &Call,
    leadership: &Leadership,
    user: &str,
    change: Arc<Change>,
    audit: impl FnOnce(),
) -> Result<Option<Response>, Outcome> {
    let service = call.services.registry();
    let _turn = service.writers.take(user.to_owned()).await;
    require_claim(&call.image())?;
    wait_for_earlier_appends(leadership).await?;
    let registry = catch_up(call, leadership).await?;
    let limit = max_bytes(&call.services.node);
    let mut new_id = None;
    let (records, response) = loop {
        let finishing = {
            let change = change.clone();
            let registry = registry.clone();
            tokio::task::spawn_blocking(move || change.finish(&registry, new_id, limit))
        };
        match finishing.await.map_err(Outcome::not_served)?? {
            Finished::Records(records, response) => break (records, response),
            Finished::NeedsId => {
                new_id = Some(next_id(call, leadership, registry.highest_id()).await?);
            }
            Finished::Outdated => return Ok(None),
            Finished::Full(error) => {
                service.is_full.store(true, Ordering::Relaxed);
                return Err(error.into());
            }
        }
    };
    if records.is_empty() {
        return Ok(Some(response));
    }
    let claim = call.image().registry_claim();
    let before = claim.last_reserved_id;
    if let Some(last) = change
        .highest_imported_id()
        .map(|id| claim.beyond(id))
        .filter(|last| *last > before)
    {
        submit(call, RegistryCommand::Reserve { before, last })
            .await
            .map_err(Outcome::not_served)?;
    }
    let batches = admit(call, leadership, records).await?;
    // An id is spent even if its append fails, but not by a request that is rejected before.
    if let Some((ids, id)) = service.ids.lock().as_mut().zip(new_id) {
        ids.unused.start = id + 1;
    }
    audit();
    append(leadership, batches).await?;
    Ok(Some(response))
}

/// An abandoned request, or another registry before the adoption, may have records in flight.
async fn wait_for_earlier_appends(leadership: &Leadership) -> Result<(), Outcome> {
    let partition = &leadership.partition;
    partition.run(|_| ()).await.map_err(Outcome::not_served)?;
    let end = partition.view().log_end_offset;
    while partition.view().last_stable_offset < end {
        leadership.check()?;
        if !partition.role().enough_in_sync {
            return Err(Outcome::not_served(format!(
                "{SCHEMAS_TOPIC} has too few in-sync replicas"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Returns the same id until an append spends it.
async fn next_id(call: &Call, leadership: &Leadership, highest_id: i32) -> Result<i32, Outcome> {
    let reserved = &call.services.registry().ids;
    let image = call.image();
    let before = image.registry_claim().last_reserved_id;
    let kept = reserved.lock().take();
    // An import or an adoption has left the rest of the range to another registry.
    let kept = kept.filter(|ids| ids.leadership.is(leadership) && ids.unused.end - 1 == before);
    let kept = kept
        .map(|ids| ids.unused)
        .filter(|unused| unused.start > highest_id && !unused.is_empty());
    let unused = kept
        .clone()
        .unwrap_or_else(|| image.next_schema_ids(highest_id));
    let id = unused
        .clone()
        .next()
        .ok_or_else(|| RegistryError::not_permitted("No schema id is left."))?;
    if kept.is_none() {
        let last = unused.end - 1;
        submit(call, RegistryCommand::Reserve { before, last })
            .await
            .map_err(Outcome::not_served)?;
    }
    let leadership = leadership.clone();
    *reserved.lock() = Some(ReservedIds { leadership, unused });
    Ok(id)
}

async fn admit(
    call: &Call,
    leadership: &Leadership,
    records: Vec<Record>,
) -> Result<Vec<ValidatedBatch>, Outcome> {
    let partition = &leadership.partition;
    let batches = batches_of(records);
    let sizes = || batches.iter().map(|batch| batch.bytes.len());
    // A link or a replica of another cluster could not copy a larger batch.
    let limit = usize::try_from(partition.config().max_message_bytes).unwrap_or(0);
    if sizes().any(|bytes| bytes > limit) {
        let reason = format!(
            "The schema's record is larger than max.message.bytes={limit} of the topic {SCHEMAS_TOPIC}."
        );
        return Err(RegistryError::new(42209, reason).into());
    }
    let admitted = check_capacity(call, partition, -1, sizes().sum::<usize>() as u64).await;
    admitted.map_err(|(_, reason)| Outcome::not_served(format!("{SCHEMAS_TOPIC}: {reason}")))?;
    Ok(batches)
}

async fn append(leadership: &Leadership, batches: Vec<ValidatedBatch>) -> Result<(), Outcome> {
    let reply = leadership
        .partition
        .append_in_epoch(leadership.epoch, batches, Acks::All)
        .await;
    let unknown =
        |reason: &dyn std::fmt::Display| Outcome::Unknown(format!("{SCHEMAS_TOPIC}: {reason}"));
    let reply = reply
        .map_err(Outcome::not_served)?
        .await
        .map_err(|_| unknown(&"the leader has changed"))?;
    let error = reply
        .results
        .iter()
        .find_map(|result| result.as_ref().err());
    error.map_or(Ok(()), |error| Err(unknown(error)))
}

fn batches_of(records: Vec<Record>) -> Vec<ValidatedBatch> {
    let timestamp = now_ms();
    let mut builders: Vec<BatchBuilder> = Vec::new();
    let mut filled = 0;
    for Record { key, value } in records {
        let bytes = key.len() + value.as_ref().map_or(0, Vec::len);
        filled += bytes;
        if builders.is_empty() || filled > BATCH_BYTES {
            builders.push(BatchBuilder::new(Compression::None));
            filled = bytes;
        }
        if let Some(builder) = builders.last_mut() {
            builder.push(&RecordToWrite {
                timestamp,
                key: Some(key.into()),
                value: value.map(Into::into),
                headers: Vec::new(),
            });
        }
    }
    let built = builders.iter().map(BatchBuilder::build_with_header);
    built
        .map(|(bytes, header)| ValidatedBatch::new(bytes, header))
        .collect()
}
