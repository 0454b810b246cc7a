//! Sessions by their ids, within a number of slots and bytes.
//!
//! Invariants: a live session is never evicted for another one. No operation visits all sessions,
//! except the report for operators.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rand::RngExt;
use strandline_node::limits::memory::Holder;
use strandline_node::limits::pool::{Holding, PoolUnit, PoolUsage, largest_user};
use strandline_node::security::peer::Peer;
use strandline_types::MonotonicMs;
use strandline_types::sync::Mutex;

use super::session::Session;

/// A session that was not used for this long may be evicted, as in Kafka.
pub(super) const STALE_MS: i64 = 120_000;
/// The time of a session's last use is updated at most this often.
const USE_RESOLUTION_MS: i64 = 1000;
/// A session of up to these bytes, about 75 partitions, needs only free bytes.
const SMALL_SESSION_BYTES: usize = 32 << 10;
/// The cache is reported as full for this long after it has rejected a session.
const REPORTED_AS_FULL_MS: i64 = 60_000;

pub(super) struct Cache {
    slots: usize,
    pub most_bytes: usize,
    /// The lowest bit of all ids.
    parity: i32,
    sessions: HashMap<i32, Kept>,
    /// The next session to evict is the first.
    by_use: BTreeSet<(Option<MonotonicMs>, i32)>,
    /// The session that each connection has used last.
    by_connection: HashMap<u64, i32>,
    bytes_by_owner: HashMap<Arc<str>, usize>,
    pub bytes: usize,
    lacked_slots_at: Option<MonotonicMs>,
    lacked_bytes_at: Option<MonotonicMs>,
}

/// A session that has an id.
struct Kept {
    session: Arc<Mutex<Session>>,
    bytes: usize,
    owner: Arc<str>,
    /// The client that has begun the session, for the report.
    holder: Arc<Holder>,
    host: Arc<str>,
    /// The connection and the time of the last request. `None` once that connection is closed, or
    /// uses another session.
    used: Option<(u64, MonotonicMs)>,
}

impl Cache {
    pub fn new(slots: usize, most_bytes: usize, parity: i32) -> Self {
        Self {
            slots,
            most_bytes,
            parity,
            sessions: HashMap::new(),
            by_use: BTreeSet::new(),
            by_connection: HashMap::new(),
            bytes_by_owner: HashMap::new(),
            bytes: 0,
            lacked_slots_at: None,
            lacked_bytes_at: None,
        }
    }

    /// Gives a session an id, if there is room. The connection abandons its earlier session.
    pub fn insert(
        &mut self,
        (session, bytes): (&Arc<Mutex<Session>>, usize),
        owner: Arc<str>,
        peer: &Peer,
        now: MonotonicMs,
    ) -> Option<i32> {
        let connection = peer.connection_id();
        self.abandon_session_of(connection);
        if self.slots == 0 || bytes > self.most_bytes / 2 {
            return None;
        }
        while self.sessions.len() >= self.slots || !self.fits(&owner, bytes, bytes) {
            if !self.evict(now) {
                if self.sessions.len() >= self.slots {
                    self.lacked_slots_at = Some(now);
                } else {
                    self.lacked_bytes_at = Some(now);
                }
                return None;
            }
        }
        let mut rng = rand::rng();
        let id = std::iter::repeat_with(|| (rng.random_range(2..i32::MAX) & !1) | self.parity)
            .find(|id| !self.sessions.contains_key(id))?;
        let kept = Kept {
            session: session.clone(),
            bytes: 0,
            owner,
            holder: peer.holder().clone(),
            host: peer.host.clone(),
            used: None,
        };
        self.sessions.insert(id, kept);
        self.set_bytes(id, bytes);
        self.set_use(id, Some((connection, now)));
        Some(id)
    }

    /// Counts as a use of the session.
    pub fn find(
        &mut self,
        id: i32,
        connection: u64,
        now: MonotonicMs,
    ) -> Option<Arc<Mutex<Session>>> {
        let kept = self.sessions.get(&id)?;
        let session = kept.session.clone();
        let is_noted = |(by, at)| by == connection && now.ms_since(at) < USE_RESOLUTION_MS;
        if !kept.used.is_some_and(is_noted) {
            self.abandon_session_of(connection);
            self.set_use(id, Some((connection, now)));
        }
        Some(session)
    }

    /// Counts a session's new size. Returns `false`, and removes the session, if it has grown too much.
    pub fn resize(&mut self, id: i32, bytes: usize, now: MonotonicMs) -> bool {
        let Some(kept) = self.sessions.get(&id) else {
            return true;
        };
        let owner = kept.owner.clone();
        let growth = bytes.saturating_sub(kept.bytes);
        while growth > 0 && !self.fits(&owner, bytes, growth) {
            if !self.evict(now) {
                self.lacked_bytes_at = Some(now);
                self.remove(id);
                return false;
            }
        }
        self.set_bytes(id, bytes);
        true
    }

    pub fn remove(&mut self, id: i32) {
        self.set_bytes(id, 0);
        self.set_use(id, None);
        self.by_use.remove(&(None, id));
        self.sessions.remove(&id);
    }

    /// The session stays until its room is needed, because a client may continue it on a new connection.
    pub fn abandon_session_of(&mut self, connection: u64) {
        if let Some(&id) = self.by_connection.get(&connection) {
            self.set_use(id, None);
        }
    }

    /// The slots and the bytes of sessions that are not abandoned. No setting raises the bytes.
    pub fn pools(&self, now: MonotonicMs) -> [PoolUsage; 2] {
        let live = || self.sessions.values().filter(|kept| kept.used.is_some());
        let pool = |name, unit, limit, lacked_at: Option<MonotonicMs>| {
            let amount = |kept: &Kept| match unit {
                PoolUnit::Slots => 1,
                PoolUnit::Bytes => kept.bytes,
            };
            let mut usage = PoolUsage::new(name, unit, live().map(amount).sum(), limit);
            usage.is_full = lacked_at.is_some_and(|at| now.ms_since(at) < REPORTED_AS_FULL_MS);
            if usage.is_full {
                let holdings = live().map(|kept| {
                    let address = kept.host.trim_start_matches('/').to_owned();
                    Holding::new(Some(&kept.holder), address, amount(kept))
                });
                usage.largest_user = largest_user(&holdings.collect::<Vec<_>>());
            }
            usage
        };
        let slots = pool(
            "fetch-session-slots",
            PoolUnit::Slots,
            self.slots,
            self.lacked_slots_at,
        );
        let bytes = pool(
            "fetch-sessions",
            PoolUnit::Bytes,
            self.most_bytes,
            self.lacked_bytes_at,
        );
        [
            slots.set_by("max.incremental.fetch.session.cache.slots"),
            bytes,
        ]
    }

    /// Whether a session may gain `more` bytes, and then have `bytes`. The owner of a large session
    /// must leave as many bytes free as all its sessions have, so that others always find room.
    fn fits(&self, owner: &str, bytes: usize, more: usize) -> bool {
        let Some(left) = self.most_bytes.checked_sub(self.bytes + more) else {
            return false;
        };
        let owned = self.bytes_by_owner.get(owner).unwrap_or(&0) + more;
        bytes <= SMALL_SESSION_BYTES || owned <= left
    }

    /// Removes one abandoned or stale session. Returns whether there was one.
    fn evict(&mut self, now: MonotonicMs) -> bool {
        match self.by_use.first() {
            Some(&(used_at, id)) if used_at.is_none_or(|at| now.ms_since(at) >= STALE_MS) => {
                self.remove(id);
                true
            }
            _ => false,
        }
    }

    fn set_use(&mut self, id: i32, used: Option<(u64, MonotonicMs)>) {
        let Some(kept) = self.sessions.get_mut(&id) else {
            return;
        };
        let before = std::mem::replace(&mut kept.used, used);
        self.by_use.remove(&(before.map(|(_, at)| at), id));
        self.by_use.insert((used.map(|(_, at)| at), id));
        if let Some((connection, _)) = before {
            self.by_connection.remove(&connection);
        }
        if let Some((connection, _)) = used {
            let other = self.by_connection.insert(connection, id);
            debug_assert!(other.is_none(), "a connection uses one session");
        }
        debug_assert_eq!(self.by_use.len(), self.sessions.len());
    }

    fn set_bytes(&mut self, id: i32, bytes: usize) {
        let Some(kept) = self.sessions.get_mut(&id) else {
            return;
        };
        let before = std::mem::replace(&mut kept.bytes, bytes);
        self.bytes = self.bytes - before + bytes;
        let owned = self.bytes_by_owner.entry(kept.owner.clone()).or_default();
        *owned = *owned - before + bytes;
        if *owned == 0 {
            self.bytes_by_owner.remove(&kept.owner);
        }
    }
}
