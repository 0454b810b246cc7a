//! Follows `_schemas` on its leader. The state holds only committed records, whoever wrote them.

use std::sync::Arc;
use std::time::Duration;

use strandline_coordinator::share::BatchSpan;
use strandline_metadata::registry::SCHEMAS_TOPIC;
use strandline_registry::{Registry, RegistryError};
use strandline_replica::partition::Partition;
use strandline_types::{LeaderEpoch, Offset, Piece};
use strandline_wire::batch::{Records, split_batches};
use strandline_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;

use super::ownership::reserve_foreign_ids;
use super::{MEMORY, Outcome, max_bytes};
use crate::fetch::reader_id;
use crate::look_up::{find_led, topic_key};
use crate::share::reading::{REMOTE_BYTES, ReadRequest, into_bytes, read_now};
use crate::{Call, RequestHandler};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);

/// This broker leads the topic in this epoch.
#[derive(Clone)]
pub(super) struct Leadership {
    pub partition: Arc<Partition>,
    pub epoch: LeaderEpoch,
}

impl Leadership {
    /// `None` if this broker knows no such topic.
    pub fn find(call: &Call) -> Result<Option<Self>, Outcome> {
        match find_led(call, &topic_key(SCHEMAS_TOPIC), 0) {
            Ok(partition) => Ok(Some(Self {
                epoch: partition.leader_epoch(),
                partition,
            })),
            Err(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            Err(code) => Err(Outcome::not_served(format!(
                "{SCHEMAS_TOPIC}: {}",
                code.message()
            ))),
        }
    }

    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.partition, &other.partition) && self.epoch == other.epoch
    }

    /// The log of a follower may be truncated.
    pub fn check(&self) -> Result<(), Outcome> {
        let partition = &self.partition;
        if partition.is_leader()
            && partition.leader_epoch() == self.epoch
            && !partition.is_offline()
        {
            return Ok(());
        }
        Err(Outcome::not_served(format!(
            "{SCHEMAS_TOPIC} has a new leader"
        )))
    }
}

pub(super) struct Replay {
    leadership: Leadership,
    registry: Registry,
    next_offset: Offset,
    caught_up_at: Instant,
}

impl Replay {
    fn is_valid_for(&self, leadership: &Leadership, end: Offset) -> bool {
        // Compaction may have removed a tombstone that was never applied.
        let tombstones = leadership.partition.config().delete_retention_ms;
        let tombstones = Duration::from_millis(tombstones.try_into().unwrap_or(0));
        let may_miss_tombstone = self.next_offset < end
            && self.caught_up_at.elapsed() > tombstones.max(12 * FOLLOW_INTERVAL);
        self.leadership.is(leadership) && self.next_offset <= end && !may_miss_tombstone
    }
}

/// The state with every record that is committed now. Cancel safe: the next call continues.
pub(super) async fn catch_up(call: &Call, leadership: &Leadership) -> Result<Registry, Outcome> {
    let service = call.services.registry();
    let mut current = service.replay.lock().await;
    leadership.check()?;
    let end = leadership.partition.view().last_stable_offset;
    let valid = current
        .take()
        .filter(|replay| replay.is_valid_for(leadership, end));
    let replay = current.insert(valid.unwrap_or_else(|| Replay {
        leadership: leadership.clone(),
        registry: Registry::default(),
        next_offset: 0,
        caught_up_at: Instant::now(),
    }));
    while replay.next_offset < end {
        // The topic of another registry, or of an earlier limit, can have any size.
        let max_bytes = max_bytes(&call.services.node).saturating_mul(2);
        if replay.registry.bytes() > max_bytes {
            let reason = format!(
                "the schemas in {SCHEMAS_TOPIC} take more than twice {MEMORY}; raise that setting"
            );
            return Err(RegistryError::unavailable(reason).into());
        }
        let start = replay
            .next_offset
            .max(leadership.partition.view().log_start_offset);
        let (registry, next_offset) = apply_from(
            call,
            leadership,
            replay.registry.clone(),
            start..end,
            max_bytes,
        )
        .await?;
        leadership.check()?;
        replay.registry = registry;
        replay.next_offset = next_offset;
        service.note_bytes(replay.registry.bytes());
    }
    replay.caught_up_at = Instant::now();
    Ok(replay.registry.clone())
}

/// Applies one read, and returns the next offset too.
async fn apply_from(
    call: &Call,
    leadership: &Leadership,
    mut registry: Registry,
    offsets: std::ops::Range<Offset>,
    max_bytes: usize,
) -> Result<(Registry, Offset), Outcome> {
    if offsets.is_empty() {
        return Ok((registry, offsets.end));
    }
    let unreadable = |reason: &dyn std::fmt::Display| {
        Outcome::not_served(format!("{SCHEMAS_TOPIC} cannot be read: {reason}"))
    };
    let request = ReadRequest {
        max_records: offsets.end - offsets.start,
        offsets: offsets.clone(),
        max_bytes: REMOTE_BYTES,
        is_first: true,
        is_read_committed: true,
        remote_reader: reader_id(SCHEMAS_TOPIC),
    };
    let read = read_now(call, &leadership.partition, request).await;
    let is_remote = offsets.start < leadership.partition.view().local_log_start_offset;
    let read = read.map_err(|reason| {
        if is_remote {
            unreadable(
                &"its oldest records are only in the object store, which has not returned them",
            )
        } else {
            unreadable(&reason)
        }
    })?;
    let spans = read.batches.batches.clone();
    let end = read.batches.offsets.end.min(offsets.end);
    let piece = read.into_records();
    let applying = tokio::task::spawn_blocking(move || {
        let stopped = apply(&mut registry, piece, &spans, offsets.start..end, max_bytes)?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>((registry, stopped.unwrap_or(end)))
    });
    let applied = applying.await.map_err(|error| unreadable(&error))?;
    applied.map_err(|error| unreadable(&error))
}

/// Returns the next offset if the state has outgrown `max_bytes`. Blocks.
fn apply(
    registry: &mut Registry,
    piece: Piece,
    spans: &[BatchSpan],
    offsets: std::ops::Range<Offset>,
    max_bytes: usize,
) -> Result<Option<Offset>, Box<dyn std::error::Error + Send + Sync>> {
    let bytes = into_bytes(piece)?;
    for (found, span) in split_batches(&bytes).zip(spans) {
        let (at, header) = found?;
        if !span.is_deliverable {
            continue;
        }
        let batch = bytes
            .get(at..at + header.size())
            .ok_or("a batch is truncated")?;
        let mut records = Records::new(header, batch)?;
        while let Some(record) = records.next_record()? {
            if registry.bytes() > max_bytes {
                return Ok(Some(record.offset.max(offsets.start)));
            } else if offsets.contains(&record.offset) {
                let key = record.key.as_deref().unwrap_or_default();
                registry.apply(key, record.value.as_deref());
            }
        }
    }
    Ok(None)
}

/// Keeps a new leader loaded, and frees the state of a former one. Without a listener, a broker
/// loads the topic only when a request needs it.
pub async fn follow_schemas(handler: RequestHandler) {
    let call = Call::of_broker(handler.0, ApiKey::Fetch, 0);
    let service = call.services.registry();
    let has_listener = call.services.node.settings.registry_listener().is_some();
    let mut reported = None;
    loop {
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let Ok(Some(leadership)) = Leadership::find(&call) else {
            *service.replay.lock().await = None;
            *service.ids.lock() = None;
            service.note_bytes(0);
            continue;
        };
        if !has_listener && service.replay.lock().await.is_none() {
            continue;
        }
        let failure = match catch_up(&call, &leadership).await {
            Ok(registry) => {
                reserve_foreign_ids(&call, registry.highest_id()).await;
                None
            }
            Err(Outcome::NeedsChange) => None,
            Err(
                Outcome::Response(_, reason)
                | Outcome::NotServed(reason)
                | Outcome::Unknown(reason),
            ) => Some(reason),
        };
        // The first failure may come from an election.
        if let Some(reason) = failure.as_ref().filter(|_| reported == Some(false)) {
            tracing::warn!(%reason, "the schema registry cannot load its topic");
        }
        reported = failure.map(|_| reported.is_some());
    }
}
