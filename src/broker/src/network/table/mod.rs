//! A table of open connections. The Kafka listeners share one, and the HTTP listener has its own.
//!
//! A connection has at most one of three kinds of places, which have separate limits:
//!
//! * A *client* counts towards `max.connections` and the other [`Limits`].
//! * A *broker* has identified itself as a member of the cluster.
//! * A *newcomer* has found a limit of clients full, and may yet identify itself as a broker.
//!
//! The table knows no settings and no requests: `admission.rs` chooses the kind. `state.rs` chooses the
//! connections that make room.

mod connection;
mod limits;
mod state;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use strandline_node::limits::memory::Holder;
use strandline_node::limits::pool::{Holding, PoolUnit, PoolUsage, largest_user};
use strandline_node::telemetry::disconnects::Disconnect;
use strandline_types::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use connection::Connection;
pub(crate) use connection::InFlight;
pub(crate) use limits::{Full, Limits, Scope};
use state::{Newcomer, State};

/// The table is reported as full for this long after a limit has closed a connection.
const REPORTED_AS_FULL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct ConnectionTable {
    state: Mutex<State>,
    next_id: AtomicU64,
}

/// The place of one connection, which is freed when the value is dropped.
pub(crate) struct Place {
    table: Arc<ConnectionTable>,
    connection: Arc<Connection>,
}

impl ConnectionTable {
    /// A connection that is not admitted yet. The table cancels `closing` to close it.
    pub fn place(
        self: &Arc<Self>,
        address: IpAddr,
        listener: Arc<str>,
        closing: CancellationToken,
    ) -> Place {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Place {
            table: self.clone(),
            connection: Arc::new(Connection::new(id, address, listener, closing)),
        }
    }

    /// The places of clients. Only a full table searches for its largest user.
    pub fn pool_usage(&self, name: &'static str, limit: usize) -> PoolUsage {
        let state = self.state.lock();
        let mut usage = PoolUsage::new(name, PoolUnit::Slots, state.client_count(), limit);
        usage.waiting = state.newcomers.len();
        usage.used_when_full = state.clients_when_full;
        let closed_at = state.closed_at;
        usage.is_full = closed_at.is_some_and(|at| at.elapsed() < REPORTED_AS_FULL);
        if usage.is_full {
            let connections = state.clients_and_newcomers();
            drop(state);
            let holdings = connections.iter().map(|one| {
                let holder = one.holder.get().map(Arc::as_ref);
                Holding::new(holder, one.address.to_string(), 1)
            });
            usage.largest_user = largest_user(&holdings.collect::<Vec<_>>());
        }
        usage
    }
}

impl Place {
    pub fn address(&self) -> IpAddr {
        self.connection.address
    }

    pub fn listener(&self) -> &str {
        &self.connection.listener
    }

    /// Names the client in the reports of the table.
    pub fn identify(&self, holder: &Arc<Holder>) {
        self.connection.holder.get_or_init(|| holder.clone());
    }

    pub fn begin_request(&self) -> InFlight {
        self.connection.begin_request()
    }

    /// The reason, if the table has closed the connection.
    pub fn eviction(&self) -> Option<&Disconnect> {
        self.connection.eviction.get()
    }

    /// Takes a free place of a client, or that of an idle connection.
    pub fn admit_as_client(&self, limits: Limits) -> Result<(), Full> {
        let mut state = self.table.state.lock();
        if state.is_client(&self.connection) || self.eviction().is_some() {
            return Ok(());
        }
        while let Some(full) = state.full_limit(&self.connection, limits) {
            let now = Instant::now();
            // The limit of one address is no shortage for the others.
            if !matches!(full.scope, Scope::Address(_)) {
                state.closed_at = Some(now);
                state.clients_when_full = Some(state.client_count());
            }
            let Some(idle) = state.idle_connection(&full.scope, self.address(), now) else {
                return Err(full);
            };
            state.remove(&idle);
            idle.close(full.eviction());
        }
        state.add_client(&self.connection);
        Ok(())
    }

    /// Takes a free place of a client, or else one of the address that has the most.
    pub fn admit_by_displacing(&self, limit: usize, reason: impl FnOnce() -> Disconnect) {
        let mut state = self.table.state.lock();
        if state.client_count() >= limit {
            let now = Instant::now();
            state.closed_at = Some(now);
            state.clients_when_full = Some(state.client_count());
            if let Some(other) = state.any_connection(now) {
                state.remove(&other);
                other.close(reason());
            }
        }
        state.add_client(&self.connection);
    }

    /// Takes the place of a newcomer. Beyond `limit`, another newcomer is closed.
    pub fn admit_as_newcomer(&self, full: Full, limit: usize) {
        let mut state = self.table.state.lock();
        if state.newcomers.len() >= limit
            && let Some(other) = state.surplus_newcomer()
        {
            state.remove(&other.connection);
            other.connection.close(other.full.rejection());
        }
        let connection = self.connection.clone();
        state.newcomers.push(Newcomer { connection, full });
    }

    /// Changes to the place of a broker. Returns whether one was free.
    pub fn admit_as_broker(&self, limit: usize) -> bool {
        let mut state = self.table.state.lock();
        let is_free = state.brokers.len() < limit;
        if is_free {
            state.remove(&self.connection);
            state.brokers.insert(self.connection.id);
        }
        is_free
    }

    pub fn close(&self, reason: Disconnect) {
        self.connection.close(reason);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.table.state.lock().remove(&self.connection);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::state::{IDLE, LONG_IDLE};
    use super::*;

    const LIMITS: Limits = Limits {
        address: usize::MAX,
        listener: usize::MAX,
        broker: 10,
    };

    fn place(table: &Arc<ConnectionTable>, host: u8) -> Place {
        table.place(
            [10, 0, 0, host].into(),
            "A".into(),
            CancellationToken::new(),
        )
    }

    fn client(table: &Arc<ConnectionTable>, host: u8, limits: Limits) -> Option<Place> {
        let place = place(table, host);
        place.admit_as_client(limits).ok().map(|()| place)
    }

    fn closed(places: &[Place]) -> Vec<usize> {
        (0..places.len())
            .filter(|index| places[*index].eviction().is_some())
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_idle_connection_of_a_larger_address_yields() {
        let table = Arc::default();
        let hosts = [2, 1, 1, 1, 1, 1, 1, 1, 1, 1];
        let open = hosts.map(|host| client(&table, host, LIMITS).unwrap());
        assert!(client(&table, 3, LIMITS).is_none(), "none is idle");
        let _long_poll = open[1].begin_request();
        advance(IDLE).await;
        drop(open[2].begin_request());
        assert!(client(&table, 1, LIMITS).is_none(), "the largest address");
        let _other = client(&table, 3, LIMITS).unwrap();
        assert_eq!(closed(&open), [3]);
        advance(LONG_IDLE).await;
        let _same = client(&table, 1, LIMITS).unwrap();
        assert_eq!(closed(&open), [3, 4]);
        let usage = table.pool_usage("", 10);
        assert_eq!((usage.used, usage.is_full), (10, true));
        assert_eq!(usage.largest_user, Some(("10.0.0.1".into(), 8)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_of_an_address_closes_only_its_own_connections() {
        let table = Arc::default();
        let limits = Limits {
            address: 2,
            ..LIMITS
        };
        let open = [2, 2, 1, 1].map(|host| client(&table, host, limits).unwrap());
        assert!(client(&table, 1, limits).is_none());
        advance(LONG_IDLE).await;
        let last = client(&table, 1, limits).unwrap();
        assert_eq!(closed(&open), [2]);
        assert!(last.admit_as_broker(1));
        assert!(!open[3].admit_as_broker(1));
        assert!(client(&table, 1, limits).is_some());
        assert_eq!(closed(&open), [2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_displaces_only_connections_of_its_own_address() {
        let table = Arc::default();
        let full = Full {
            scope: Scope::Broker,
            limit: 10,
        };
        let admit = |host| {
            let (client, newcomer) = (place(&table, host), place(&table, host));
            client.admit_by_displacing(10, || full.rejection());
            newcomer.admit_as_newcomer(full.clone(), 10);
            [client, newcomer]
        };
        let bystander = admit(2);
        let flood: Vec<_> = (0..100).flat_map(|_| admit(1)).collect();
        assert!(closed(&bystander).is_empty());
        assert_eq!(closed(&flood), (0..182).collect::<Vec<_>>());
    }
}
