//! Writes a relay object, and has each follower read its section. Followers with the same batches
//! share a section. The store client hedges slow requests. A high rate of failures ends the relay to
//! a follower, until a probe arrives in time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use minicbor::{Decode, Encode};
use strandline_replica::peer::{PeerError, PeerRequest};
use strandline_types::BrokerId;
use tokio::time::timeout_at;
use uuid::Uuid;

use super::admission::{BATCH_OVERHEAD_BYTES, Batch, OpenObject};
use super::error::{DeliveryError, ReadSectionError};
use super::failures::Probes;
use super::section::{self, PREFIX_BYTES, SectionKey, TAG_BYTES};
use super::{Fallback, Relay};
use crate::relay_stats::Subject;

/// A smaller section does not repay its GET.
const MIN_SECTION_BYTES: usize = 20_000;
/// After the release of its request, a batch has this time to be appended and fetched.
const LIFETIME: Duration = Duration::from_secs(4);

/// From a leader to a follower. The response is false if the follower lacks the memory.
#[derive(Clone, Encode, Decode)]
pub struct ReadSection {
    #[n(0)]
    leader: BrokerId,
    #[n(1)]
    store: Option<String>,
    #[n(2)]
    object: [u8; 16],
    #[n(3)]
    position: u64,
    #[n(4)]
    length: u32,
    #[n(5)]
    batches: u32,
    #[n(6)]
    key: SectionKey,
    #[n(7)]
    lifetime: Duration,
}

impl PeerRequest for ReadSection {
    const KIND: u16 = 10;
    type Response = bool;
}

struct Section<'a> {
    batches: Vec<&'a Batch>,
    followers: Vec<BrokerId>,
    notice: ReadSection,
}

impl Relay {
    /// An object without batches, if a failing follower is due for one.
    pub(super) fn probe(&self) -> Option<OpenObject> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        let has_traffic = std::mem::take(&mut state.has_traffic);
        let failing = state.failing.iter_mut().filter(|_| has_traffic);
        let due: Vec<_> = failing
            .filter_map(|(id, probes)| probes.take_due(now).then_some(*id))
            .collect();
        (!due.is_empty()).then(|| {
            // The first request of an object has already waited for an interval.
            let mut object = OpenObject::new(
                now + state
                    .settings
                    .timeout
                    .saturating_sub(state.settings.interval),
            );
            object.probed = due;
            object
        })
    }

    pub(super) async fn ship(self: Arc<Self>, object: OpenObject) {
        let id = Uuid::new_v4();
        let (sections, sealed) = self.seal(&object, id);
        let Some(store) = self.own_store().filter(|_| !sections.is_empty()) else {
            return;
        };
        let written =
            match timeout_at(object.deadline().into(), store.put_relay_object(id, sealed)).await {
                Ok(result) => {
                    self.tier.relay.puts.fetch_add(1, Ordering::Relaxed);
                    result.map_err(|error| DeliveryError::Put(Arc::new(error)))
                }
                Err(_) => Err(DeliveryError::PutTimedOut),
            };
        if matches!(written, Ok(true)) {
            self.warn(Subject::Versions, "the bucket keeps versions, so deleted relay objects are billed until a lifecycle rule expires them; strandline.relay.store can name another bucket");
        }
        let mut deliveries = Vec::new();
        for section in &sections {
            deliveries.extend(
                section
                    .followers
                    .iter()
                    .map(|id| self.deliver(&object, section, *id, &written)),
            );
        }
        join_all(deliveries).await;
    }

    fn seal<'a>(&self, object: &'a OpenObject, id: Uuid) -> (Vec<Section<'a>>, Vec<Bytes>) {
        let stats = &self.tier.relay;
        let mut by_follower = BTreeMap::<_, Vec<_>>::new();
        for (index, batch) in object.batches.iter().enumerate() {
            batch
                .followers
                .iter()
                .for_each(|id| by_follower.entry(*id).or_default().push(index));
        }
        let mut by_batches = BTreeMap::from([(Vec::new(), object.probed.clone())]);
        let state = self.state.lock();
        for (follower, indexes) in by_follower {
            if state.failing.contains_key(&follower) {
                stats.fall_back(Fallback::Store, indexes.len());
            } else {
                by_batches.entry(indexes).or_default().push(follower);
            }
        }
        let settings = state.settings;
        drop(state);
        let (mut sections, mut sealed, mut position) = (Vec::new(), Vec::new(), 0);
        for (indexes, followers) in by_batches
            .into_iter()
            .filter(|(_, followers)| !followers.is_empty())
        {
            let batches: Vec<_> = indexes
                .iter()
                .filter_map(|index| object.batches.get(*index))
                .collect();
            let length = TAG_BYTES
                + batches
                    .iter()
                    .map(|batch| PREFIX_BYTES + batch.body.len())
                    .sum::<usize>();
            if length < MIN_SECTION_BYTES
                && settings.min_bytes_per_second > 0
                && !batches.is_empty()
            {
                stats.fall_back(Fallback::LowRate, batches.len());
                continue;
            }
            let key: SectionKey = rand::random();
            let bytes = self.memory.try_take(length).and_then(|held| {
                let bodies = batches.iter().map(|batch| (batch.number, &*batch.body));
                Some(held.until_dropped(section::seal(bodies, length, &key)?))
            });
            let Some(bytes) = bytes else {
                stats.fall_back(Fallback::Memory, batches.len());
                continue;
            };
            let notice = ReadSection {
                leader: BrokerId(self.node.id()),
                store: self.store_id.clone(),
                object: id.into_bytes(),
                position,
                length: length as u32,
                batches: batches.len() as u32,
                key,
                lifetime: settings.timeout + LIFETIME,
            };
            position += length as u64;
            sealed.push(bytes);
            sections.push(Section {
                batches,
                followers,
                notice,
            });
        }
        (sections, sealed)
    }

    async fn deliver(
        &self,
        object: &OpenObject,
        section: &Section<'_>,
        follower: BrokerId,
        written: &Result<bool, DeliveryError>,
    ) {
        let read = async {
            written.as_ref().map_err(Clone::clone)?;
            let left = object.deadline().saturating_duration_since(Instant::now());
            let response = self
                .connections
                .request(follower, &section.notice, left)
                .await;
            response.map_err(|error| match error {
                PeerError::TimedOut(_) => DeliveryError::FollowerTimedOut(left),
                // The follower has the same deadline, and its own report of it may come first.
                _ if Instant::now() >= object.deadline() => DeliveryError::FollowerTimedOut(left),
                other => DeliveryError::Follower(Arc::new(other)),
            })
        };
        let (stats, read) = (&self.tier.relay, read.await);
        let state = &mut *self.state.lock();
        let failure_rate = state.failure_rates.entry(follower).or_default();
        match read {
            Ok(true) => {
                failure_rate.note_success();
                // Another follower may hold the requests until the deadline.
                let expiry = object.deadline() + LIFETIME;
                self.delivered
                    .lock()
                    .add(follower, &section.batches, expiry);
                if object.probed.contains(&follower)
                    && let Some(probes) = state.failing.remove(&follower)
                {
                    state.recovered.insert(follower, probes);
                    tracing::info!(%follower, "batches are relayed again");
                }
            }
            Ok(false) => stats.fall_back(Fallback::Memory, section.batches.len()),
            Err(error) => {
                let reason = error.to_string();
                stats.fall_back(Fallback::Store, section.batches.len());
                let problem = format!("a relay object has not reached broker {follower}: {reason}");
                stats.note(Subject::Follower(follower), &problem);
                failure_rate.note_failure();
                if !failure_rate.is_too_high() && !state.failing.contains_key(&follower) {
                    tracing::debug!(%follower, reason, "one relay object is lost or late");
                    return;
                }
                let logged = state.logged.entry(follower).or_default();
                if logged.is_news(&reason, Instant::now()) || !state.failing.contains_key(&follower)
                {
                    tracing::warn!(%follower, reason, "a relay object has not arrived; batches are replicated directly");
                }
                state.failing.entry(follower).or_insert_with(|| {
                    Probes::after_failure(Instant::now(), state.recovered.remove(&follower))
                });
            }
        }
    }
}

impl ReadSection {
    /// Reads the section on a follower. Returns false if the follower lacks the memory.
    #[doc(hidden)]
    pub async fn download(self, relay: Option<Arc<Relay>>) -> Result<bool, ReadSectionError> {
        let relay = relay.ok_or(ReadSectionError::NoTieredStorage)?;
        let tier = relay.tier.clone();
        tier.spawn(async move { self.read(&relay).await }).await?
    }

    async fn read(self, relay: &Relay) -> Result<bool, ReadSectionError> {
        let store = relay
            .tier
            .store
            .named(self.store.as_deref())
            .ok_or(ReadSectionError::UnknownStore)?;
        let needed = self.length as usize + self.batches as usize * BATCH_OVERHEAD_BYTES;
        let Some(held) = relay.memory.try_take(needed) else {
            return Ok(false);
        };
        let range = self.position..self.position.saturating_add(self.length.into());
        let id = Uuid::from_bytes(self.object);
        let for_hedge = relay.memory.try_take(self.length as usize);
        let sealed = if for_hedge.is_some() {
            store.read_relay_object(id, range).await
        } else {
            store.read_relay_object_once(id, range).await
        };
        drop(for_hedge);
        relay.tier.relay.gets.fetch_add(1, Ordering::Relaxed);
        let plain = section::decrypt(sealed?.into(), &self.key);
        let bodies = plain.and_then(|plain| section::bodies(held.until_dropped(plain)));
        let expiry = Instant::now() + self.lifetime.min(Duration::from_mins(1));
        relay.received.add(
            self.leader,
            bodies.ok_or(ReadSectionError::Corrupt)?,
            expiry,
        );
        Ok(true)
    }
}
