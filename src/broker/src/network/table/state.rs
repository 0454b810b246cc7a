//! The counts of a table, and the choice of the connection that makes room for a new one.
//!
//! Invariant: a flood of new connections does not search all open ones each time. A search is sorted,
//! and its result serves until [`SEARCH_INTERVAL`] has passed or its candidates are used up.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::connection::Connection;
use super::limits::{Full, Limits, Scope};

/// After this idle time, a connection yields to one from an address that has fewer connections.
/// Heartbeats and fetches of a live client are more frequent.
pub(super) const IDLE: Duration = Duration::from_secs(10);
/// After this idle time, a connection also yields to one from its own address, which may be a NAT.
/// The difference from [`IDLE`] is the time in which a leaking address cannot take its places again.
pub(super) const LONG_IDLE: Duration = Duration::from_secs(60);
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// A connection above a limit of clients, which may be a broker's.
#[derive(Clone)]
pub(super) struct Newcomer {
    pub connection: Arc<Connection>,
    pub full: Full,
}

#[derive(Default)]
pub(super) struct State {
    pub newcomers: Vec<Newcomer>,
    pub brokers: HashSet<u64>,
    /// When a limit last closed a connection.
    pub closed_at: Option<Instant>,
    /// The number of clients at `closed_at`.
    pub clients_when_full: Option<usize>,
    clients: HashMap<IpAddr, HashMap<u64, Arc<Connection>>>,
    of_listener: HashMap<Arc<str>, usize>,
    searched_at: Option<Instant>,
    /// The next one to close is the last.
    candidates: HashMap<Scope, Vec<Candidate>>,
}

struct Candidate {
    connection: Arc<Connection>,
    /// At the time of the search.
    used_at: Instant,
}

impl State {
    pub fn client_count(&self) -> usize {
        self.of_listener.values().sum()
    }

    pub fn clients_and_newcomers(&self) -> Vec<Arc<Connection>> {
        let clients = self.clients.values().flat_map(HashMap::values);
        let newcomers = self.newcomers.iter().map(|one| &one.connection);
        clients.chain(newcomers).cloned().collect()
    }

    fn count_of(&self, address: IpAddr) -> usize {
        self.clients.get(&address).map_or(0, HashMap::len)
    }

    pub fn is_client(&self, connection: &Connection) -> bool {
        let own = self.clients.get(&connection.address);
        own.is_some_and(|own| own.contains_key(&connection.id))
    }

    pub fn add_client(&mut self, connection: &Arc<Connection>) {
        self.remove(connection);
        let own = self.clients.entry(connection.address).or_default();
        own.insert(connection.id, connection.clone());
        let listener = connection.listener.clone();
        *self.of_listener.entry(listener).or_default() += 1;
    }

    pub fn remove(&mut self, connection: &Connection) {
        let id = connection.id;
        self.brokers.remove(&id);
        self.newcomers.retain(|other| other.connection.id != id);
        if let Some(own) = self.clients.get_mut(&connection.address)
            && own.remove(&id).is_some()
        {
            if own.is_empty() {
                self.clients.remove(&connection.address);
            }
            if let Some(count) = self.of_listener.get_mut(&connection.listener) {
                *count -= 1;
            }
        }
    }

    /// The narrowest limit that leaves no room for the connection.
    pub fn full_limit(&self, connection: &Connection, limits: Limits) -> Option<Full> {
        let of_listener = self.of_listener.get(&connection.listener);
        let (scope, limit) = if self.count_of(connection.address) >= limits.address {
            (Scope::Address(connection.address), limits.address)
        } else if of_listener.copied().unwrap_or(0) >= limits.listener {
            let name = connection.listener.clone();
            (Scope::Listener(name), limits.listener)
        } else if self.client_count() >= limits.broker {
            (Scope::Broker, limits.broker)
        } else {
            return None;
        };
        Some(Full { scope, limit })
    }

    /// The idle connection of `scope` that must yield to a new one from `address`.
    pub fn idle_connection(
        &mut self,
        scope: &Scope,
        address: IpAddr,
        now: Instant,
    ) -> Option<Arc<Connection>> {
        self.forget_old_searches(now);
        if !self.candidates.contains_key(scope) {
            let mut found = self.search(scope, now);
            found.retain(|one| one.connection.idle_time(now) >= IDLE);
            self.candidates.insert(scope.clone(), found);
        }
        let next = self.next_candidate(scope)?;
        let idle = next.idle_time(now);
        let own = self.count_of(address);
        let other = self.count_of(next.address);
        (idle >= IDLE && other > own + 1 || idle >= LONG_IDLE && other >= own).then_some(next)
    }

    /// A connection of the address that has the most, even a busy one.
    pub fn any_connection(&mut self, now: Instant) -> Option<Arc<Connection>> {
        self.forget_old_searches(now);
        if let Some(next) = self.next_candidate(&Scope::Broker) {
            return Some(next);
        }
        let mut found = self.search(&Scope::Broker, now);
        // The rest has the newest connections, and those of the other addresses.
        found.reverse();
        found.truncate(found.len() / 4 + 1);
        found.reverse();
        let next = found.pop().map(|one| one.connection);
        self.candidates.insert(Scope::Broker, found);
        next
    }

    /// The oldest newcomer of the address that has the most connections.
    pub fn surplus_newcomer(&self) -> Option<Newcomer> {
        let mut waiting = HashMap::<IpAddr, usize>::new();
        for newcomer in &self.newcomers {
            *waiting.entry(newcomer.connection.address).or_default() += 1;
        }
        let surplus = self.newcomers.iter().max_by_key(|one| {
            let address = one.connection.address;
            let count = self.count_of(address) + waiting.get(&address).unwrap_or(&0);
            (count, Reverse(one.connection.id))
        });
        surplus.cloned()
    }

    fn forget_old_searches(&mut self, now: Instant) {
        let age = self.searched_at.map(|at| now.saturating_duration_since(at));
        if age.is_none_or(|age| age >= SEARCH_INTERVAL) {
            self.candidates.clear();
            self.searched_at = Some(now);
        }
    }

    /// Skips the candidates that have been closed or used since the search.
    fn next_candidate(&mut self, scope: &Scope) -> Option<Arc<Connection>> {
        loop {
            let last = self.candidates.get(scope)?.last()?;
            if self.is_client(&last.connection) && last.connection.used_at() == last.used_at {
                return Some(last.connection.clone());
            }
            self.candidates.get_mut(scope)?.pop();
        }
    }

    /// The connections of `scope`. The last one is the longest idle one of the address that has the most.
    fn search(&self, scope: &Scope, now: Instant) -> Vec<Candidate> {
        let addresses: Vec<_> = match scope {
            Scope::Address(address) => self.clients.get(address).into_iter().collect(),
            Scope::Listener(_) | Scope::Broker => self.clients.values().collect(),
        };
        let mut found = Vec::new();
        for own in addresses {
            for connection in own.values() {
                if matches!(scope, Scope::Listener(name) if *name != connection.listener) {
                    continue;
                }
                let used_at = connection.used_at();
                let is_idle = connection.idle_time(now) >= SEARCH_INTERVAL;
                let rank = (own.len(), is_idle, Reverse((used_at, connection.id)));
                let candidate = Candidate {
                    connection: connection.clone(),
                    used_at,
                };
                found.push((rank, candidate));
            }
        }
        found.sort_unstable_by_key(|(rank, _)| *rank);
        found.into_iter().map(|(_, candidate)| candidate).collect()
    }
}
