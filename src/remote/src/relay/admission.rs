//! Decides whether a produce request waits for the relay, and adds its batches to the open object.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::Partition;
use strandline_tiering::cost::RELAY_OBJECT_BYTES;
use strandline_tiering::store::RemoteStore;
use strandline_types::{BrokerId, TopicId, TopicIdPartition};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, crc32c};
use tokio_util::sync::CancellationToken;

use super::pace::{Arrival, ClientPace, Verdict};
use super::{Fallback, Relay, far_followers};
use crate::relay_stats::Subject;

/// The reference to a smaller body would save too little.
const MIN_BODY_BYTES: usize = 256;
/// The memory for a batch beside its bytes.
pub(super) const BATCH_OVERHEAD_BYTES: usize = 256;

/// A produce request whose client may write the batches, all of partitions that this broker leads.
pub struct Offer<'a> {
    pub client_id: &'a str,
    pub is_throttled: bool,
    pub request: &'a Bytes,
    /// Slices of `request`.
    pub batches: Vec<(Arc<Partition>, Bytes)>,
}

/// The relay's memory of one connection.
#[derive(Default)]
pub struct RelayClient {
    pace: ClientPace,
    last: Option<Ticket>,
    /// Whether `last` belongs to the connection's newest request.
    is_last_newest: bool,
    /// Between the response to `last` and the request after it.
    pause: Option<Duration>,
}

impl RelayClient {
    /// Precedes each request. `pause` is the time since the connection's last response, or `None`
    /// while a response is outstanding.
    #[doc(hidden)]
    pub fn note_pause(&mut self, pause: Option<Duration>) {
        let follows_last = std::mem::take(&mut self.is_last_newest);
        self.pause = pause.filter(|_| follows_last);
    }
}

/// Shared by the requests of an object.
#[derive(Clone)]
pub struct Ticket(Arc<Release>);

struct Release {
    deadline: Instant,
    token: CancellationToken,
    at: OnceLock<Instant>,
}

impl Ticket {
    /// Returns when the followers have the batches, or will not get them.
    pub async fn released(self) {
        drop(tokio::time::timeout_at(self.0.deadline.into(), self.0.token.cancelled()).await);
    }
}

pub(super) struct Batch {
    pub partition: TopicIdPartition,
    pub number: u64,
    /// Of the body.
    pub checksum: u32,
    pub body: Bytes,
    pub followers: Vec<BrokerId>,
}

/// Releases its requests when it is dropped.
pub(super) struct OpenObject {
    pub batches: Vec<Batch>,
    /// The followers that get a section even without a batch.
    pub probed: Vec<BrokerId>,
    bytes: usize,
    ticket: Ticket,
}

impl OpenObject {
    pub fn new(deadline: Instant) -> Self {
        let release = Release {
            deadline,
            token: CancellationToken::new(),
            at: OnceLock::new(),
        };
        Self {
            batches: Vec::new(),
            probed: Vec::new(),
            bytes: 0,
            ticket: Ticket(Arc::new(release)),
        }
    }

    pub fn deadline(&self) -> Instant {
        self.ticket.0.deadline
    }
}

impl Drop for OpenObject {
    fn drop(&mut self) {
        self.ticket.0.at.get_or_init(Instant::now);
        self.ticket.0.token.cancel();
    }
}

struct Candidate {
    partition: TopicIdPartition,
    /// Of its body in the request.
    place: Range<usize>,
    timestamp_ms: i64,
    followers: Vec<BrokerId>,
}

impl Relay {
    pub fn relays(&self, topic: TopicId) -> bool {
        self.is_on() && self.tier.relay.is_enabled(topic)
    }

    /// `None` if the request must not wait. Otherwise the caller replaces the request with the
    /// returned copy, which counts as the relay's memory.
    pub fn admit(&self, client: &mut RelayClient, offer: &Offer<'_>) -> Option<(Ticket, Bytes)> {
        let stats = &self.tier.relay;
        let counts_cost = self.state.lock().settings.min_bytes_per_second > 0;
        let least_bytes = BATCH_HEADER_BYTES + if counts_cost { MIN_BODY_BYTES } else { 1 };
        let candidates = offer.batches.iter().filter_map(|(partition, records)| {
            let candidate = self.candidate(offer.request, partition, records, least_bytes);
            candidate.map_err(|reason| stats.fall_back(reason, 1)).ok()
        });
        let candidates: Vec<_> = candidates.collect();
        let count = candidates.len();
        let added = (count > 0).then(|| self.add(client, offer, candidates))?;
        let added = added.map_err(|reason| stats.fall_back(reason, count)).ok();
        client.last = added.as_ref().map(|(ticket, _)| ticket.clone());
        client.is_last_newest = added.is_some();
        added
    }

    fn candidate(
        &self,
        request: &Bytes,
        partition: &Partition,
        records: &Bytes,
        least_bytes: usize,
    ) -> Result<Candidate, Fallback> {
        let image = self.node.quorum.image();
        let state = image
            .partition(partition.id())
            .ok_or(Fallback::NoOtherRack)?;
        let followers: Vec<_> = far_followers(&image, state, &state.isr).collect();
        let header = BatchHeader::decode(records).ok();
        let start = records
            .as_ptr()
            .addr()
            .wrapping_sub(request.as_ptr().addr());
        if followers.is_empty() {
            Err(Fallback::NoOtherRack)
        } else if partition.config().compression_type != "producer" {
            Err(Fallback::Recompressed)
        } else if let Some(header) = header.filter(|_| records.len() >= least_bytes) {
            Ok(Candidate {
                partition: partition.id(),
                place: start + BATCH_HEADER_BYTES..start + records.len(),
                timestamp_ms: header.max_timestamp,
                followers,
            })
        } else {
            Err(Fallback::SmallBatch)
        }
    }

    fn add(
        &self,
        client: &mut RelayClient,
        offer: &Offer<'_>,
        candidates: Vec<Candidate>,
    ) -> Result<(Ticket, Bytes), Fallback> {
        let now = Instant::now();
        let bytes = candidates.iter().map(|one| one.place.len()).sum();
        if offer.is_throttled {
            return Err(Fallback::Throttled);
        } else if client.pace.rests(now) {
            return Err(Fallback::SlowClient);
        }
        // The batch of a quiet partition must not hide the backlog of a busy one.
        let oldest = candidates.iter().map(|one| one.timestamp_ms).min();
        let released = client.last.as_ref().and_then(|last| last.0.at.get());
        let wall_ms = now_ms();
        let arrival = Arrival {
            at: now,
            wall_ms,
            bytes,
            age_ms: wall_ms.saturating_sub(oldest.unwrap_or(0)),
            // A slow disk or follower delays the response, and that time is not the client's.
            gap: released.map(|at| client.pause.unwrap_or(now.duration_since(*at))),
        };
        {
            let state = &mut *self.state.lock();
            if !state
                .rate
                .admit(now, bytes, state.settings.min_bytes_per_second)
            {
                client.pace.observe_at_low_rate(&arrival);
                return Err(Fallback::LowRate);
            }
            state.has_traffic = true;
            let mut followers = candidates.iter().flat_map(|one| &one.followers);
            if followers.all(|id| state.failing.contains_key(id)) {
                return Err(Fallback::Store);
            }
        }
        self.own_store().ok_or(Fallback::Store)?;
        match client.pace.observe(&arrival) {
            Verdict::Relay => {}
            Verdict::Trial => return Err(Fallback::Trial),
            Verdict::Slow => {
                let name: String = offer.client_id.chars().take(100).collect();
                let problem = format!(
                    "client {name:?} cannot keep up with the relay, so its batches are replicated directly"
                );
                self.warn(Subject::Client(name), &problem);
                return Err(Fallback::SlowClient);
            }
        }
        // Half of the memory stays free for the sections, without which nothing would be released early.
        let needed = offer.request.len() + candidates.len() * BATCH_OVERHEAD_BYTES;
        let has_space = needed <= RELAY_OBJECT_BYTES
            && self.memory.free_bytes() >= self.memory.capacity_bytes() / 2;
        let held = has_space.then(|| self.memory.try_take(needed)).flatten();
        let copy = held
            .ok_or(Fallback::Memory)?
            .until_dropped(Bytes::copy_from_slice(offer.request));
        let batches = candidates.into_iter().map(
            |Candidate {
                 partition,
                 place,
                 followers,
                 ..
             }| {
                let body = copy.slice_ref(copy.get(place).unwrap_or_default());
                Batch {
                    partition,
                    number: 0,
                    checksum: crc32c(&body),
                    body,
                    followers,
                }
            },
        );
        let batches: Vec<_> = batches.collect();

        let state = &mut *self.state.lock();
        let open = state
            .open
            .get_or_insert_with(|| OpenObject::new(now + state.settings.timeout));
        for batch in batches {
            state.next_number = state.next_number.wrapping_add(1);
            open.batches.push(Batch {
                number: state.next_number,
                ..batch
            });
        }
        let was_full = open.bytes >= RELAY_OBJECT_BYTES;
        open.bytes += bytes;
        if open.bytes >= RELAY_OBJECT_BYTES && !was_full {
            self.is_full.notify_one();
        }
        Ok((open.ticket.clone(), copy))
    }

    /// `None` until the prefix is known to be this cluster's.
    pub(super) fn own_store(&self) -> Option<&RemoteStore> {
        let store = self.tier.store.named(self.store_id.as_deref());
        store.filter(|store| store.is_owned())
    }

    pub(super) fn warn(&self, subject: Subject, problem: &str) {
        if self.tier.relay.note(subject, problem) {
            tracing::warn!(problem, "the relay saves less than it could");
        }
    }
}
