//! Turns at the work that a request can make long: codecs, searches, patterns and metadata changes.
//!
//! A client first waits for its own turns, and only then for the lane's. So a lane's queue has a few
//! requests of each client, however many connections the client has.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinError;

use crate::limits::fair_slots::{FairSlots, Slot};
use crate::limits::memory::codecs;
use crate::limits::pool::{PoolUnit, PoolUsage};
use crate::security::peer::Peer;

/// A lane is reported as full from so many waiting requests for each turn.
const FULL_QUEUE: usize = 16;
/// The turns of one client in [`Lanes::remote_lookups`].
pub const REMOTE_LOOKUPS: usize = 128;

pub struct Lanes {
    /// Compressed batches of a few megabytes, which overtake the large ones.
    pub medium_batches: Lane,
    /// Batches of any size: a zstd decoder may hold a window of 128 MiB.
    pub large_batches: Lane,
    /// Lookups by timestamp, which read and decompress batches.
    pub timestamp_lookups: Lane,
    /// Partitions that a lookup by timestamp searches in remote storage, each with one GET at a time.
    pub remote_lookups: Lane,
    /// The lookups that need whole chunks, or more than a chunk's worth of one batch.
    pub remote_large_lookups: Lane,
    /// Regular expressions and pushes of client metrics.
    pub parsing: Lane,
    /// Commands for the controller. The brokers' own commands wait only for those that have a turn.
    pub metadata_changes: Lane,
    /// Long work on a network thread; see [`Lane::give_way`].
    pub long_requests: Lane,
}

impl Default for Lanes {
    fn default() -> Self {
        let codecs = codecs();
        Self {
            medium_batches: Lane::new("medium-batches", codecs, codecs),
            large_batches: Lane::new("large-batches", codecs, codecs),
            timestamp_lookups: Lane::new("timestamp-lookups", 4, 2),
            remote_lookups: Lane::new("remote-lookups", 2 * REMOTE_LOOKUPS, REMOTE_LOOKUPS)
                .with_reserve(64, 4),
            remote_large_lookups: Lane::new("remote-large-lookups", 32, 16).with_reserve(16, 1),
            parsing: Lane::new("parsing", 2, 1),
            metadata_changes: Lane::new("metadata-changes", 4, 2),
            long_requests: Lane::new("long-requests", codecs, codecs),
        }
    }
}

impl Lanes {
    pub fn pools(&self) -> Vec<PoolUsage> {
        let all = [
            &self.medium_batches,
            &self.large_batches,
            &self.timestamp_lookups,
            &self.remote_lookups,
            &self.remote_large_lookups,
            &self.parsing,
            &self.metadata_changes,
            &self.long_requests,
        ];
        all.map(Lane::usage).into()
    }
}

pub struct Lane {
    name: &'static str,
    turns: usize,
    slots: FairSlots,
    reserve: Option<FairSlots>,
    used: Arc<AtomicUsize>,
    /// Requests that have a turn or wait for one.
    requests: Arc<AtomicUsize>,
}

/// Ends when it is dropped.
pub struct Turn {
    _counted: [Counted; 2],
    _slot: Slot,
}

struct Counted(Arc<AtomicUsize>);

impl Counted {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Lane {
    fn new(name: &'static str, turns: usize, turns_of_a_client: usize) -> Self {
        Self {
            name,
            turns,
            slots: FairSlots::new(turns, turns_of_a_client),
            reserve: None,
            used: Arc::default(),
            requests: Arc::default(),
        }
    }

    /// Adds turns of which a client gets only a few. Where a turn may last as long as an object
    /// hangs, two clients must not be able to hold all of them.
    fn with_reserve(mut self, turns: usize, turns_of_a_client: usize) -> Self {
        self.turns += turns;
        self.reserve = Some(FairSlots::new(turns, turns_of_a_client));
        self
    }

    pub fn has_free_turn(&self) -> bool {
        self.requests.load(Ordering::Relaxed) < self.turns
    }

    /// Cancel safe.
    pub async fn take(&self, peer: &Peer) -> Turn {
        let request = Counted::new(&self.requests);
        let taking = self.slots.take(peer.client_name());
        let slot = match &self.reserve {
            None => taking.await,
            Some(reserve) => tokio::select! {
                biased;
                slot = taking => slot,
                slot = reserve.take(peer.client_name()) => slot,
            },
        };
        Turn {
            _counted: [request, Counted::new(&self.used)],
            _slot: slot,
        }
    }

    /// Runs `work` on a blocking thread. The turn lasts until the work ends, even if the caller is cancelled.
    pub async fn run<T: Send + 'static>(
        &self,
        peer: &Peer,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = self.take(peer).await;
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    /// Precedes long work that does not await. The other connections of the thread run first, and
    /// so wait for one such piece of work at a time, and not for one of each connection.
    pub async fn give_way(&self, peer: &Peer) {
        let _turn = self.take(peer).await;
        tokio::task::yield_now().await;
    }

    fn usage(&self) -> PoolUsage {
        let used = self.used.load(Ordering::Relaxed);
        let mut usage = PoolUsage::new(self.name, PoolUnit::Slots, used, self.turns);
        usage.waiting = self.requests.load(Ordering::Relaxed).saturating_sub(used);
        usage.is_full = usage.waiting >= FULL_QUEUE * self.turns;
        usage.largest_user = self.slots.largest_user();
        usage
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use strandline_security::Principal;

    use super::*;

    fn peer_of(user: &str, client_id: &str) -> Peer {
        let mut peer = Peer::new("/10.0.0.1".into(), "CLIENT".into());
        peer.principal = Principal::user(user);
        peer.holder().set_name(user, client_id);
        peer
    }

    #[test]
    fn a_client_gets_the_next_turn_however_many_requests_another_one_has_queued() {
        let lane = Lane::new("test", 1, 1);
        let peers: Vec<_> = (0..20).map(|id| peer_of("job", &id.to_string())).collect();
        let other = peer_of("other", "0");
        let first = lane.take(&peers[0]).now_or_never().unwrap();
        let mut queued: Vec<_> = peers.iter().map(|peer| lane.take(peer).boxed()).collect();
        queued.push(lane.take(&other).boxed());
        assert!(queued.iter_mut().all(|turn| turn.now_or_never().is_none()));
        assert!(lane.usage().is_full);
        assert_eq!(lane.usage().largest_user, Some(("User:job".into(), 21)));
        drop(first);
        let turns: Vec<_> = queued.iter_mut().map(FutureExt::now_or_never).collect();
        assert_eq!(turns.iter().position(Option::is_some), Some(20));
        drop((turns, queued));
        assert!(lane.has_free_turn());
        assert_eq!(lane.usage().largest_user, None);
    }
}
