//! Bounds the connections of a controller listener that have not completed their handshake, so that
//! a misdirected client cannot use up the file descriptors. Members are not counted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio_util::sync::CancellationToken;

const MAX_PENDING_CONNECTIONS: usize = 256;
/// The other listeners leave one part in so many of the file descriptors to the controllers.
const DESCRIPTOR_SHARE: u64 = 32;

/// An accepted connection, which counts until it completes its handshake or is dropped.
pub(crate) struct PendingConnection {
    address: IpAddr,
    has_handshake: AtomicBool,
    /// Cancelled if the connection must close in favour of a newer one.
    pub evicted: CancellationToken,
}

impl PendingConnection {
    pub fn note_handshake(&self) {
        self.has_handshake.store(true, Ordering::Relaxed);
    }
}

pub(crate) struct PendingConnections {
    limit: usize,
    /// The oldest is the first.
    connections: Vec<Weak<PendingConnection>>,
}

impl PendingConnections {
    /// `descriptors` is `RLIMIT_NOFILE`, if there is a limit. The `listeners` divide one share.
    pub fn new(descriptors: Option<u64>, listeners: usize) -> Self {
        let share = descriptors.and_then(|all| usize::try_from(all / DESCRIPTOR_SHARE).ok());
        let share = share.and_then(|share| share.checked_div(listeners));
        Self {
            limit: share
                .unwrap_or(MAX_PENDING_CONNECTIONS)
                .clamp(1, MAX_PENDING_CONNECTIONS),
            connections: Vec::new(),
        }
    }

    /// At the limit, evicts the oldest pending connection of the address that has the most.
    pub fn add(&mut self, address: IpAddr) -> Arc<PendingConnection> {
        if self.connections.len() >= self.limit {
            self.evict_one();
        }
        let pending = Arc::new(PendingConnection {
            address,
            has_handshake: AtomicBool::new(false),
            evicted: CancellationToken::new(),
        });
        self.connections.push(Arc::downgrade(&pending));
        pending
    }

    fn evict_one(&mut self) {
        let mut pending_connections: Vec<_> =
            self.connections.iter().filter_map(Weak::upgrade).collect();
        pending_connections.retain(|connection| !connection.has_handshake.load(Ordering::Relaxed));
        let mut counts = HashMap::<IpAddr, usize>::new();
        for connection in &pending_connections {
            *counts.entry(connection.address).or_default() += 1;
        }
        let numbered = pending_connections.iter().enumerate();
        let surplus = numbered
            .max_by_key(|(age, connection)| (counts.get(&connection.address), Reverse(*age)));
        if let Some((_, connection)) = surplus.filter(|_| pending_connections.len() >= self.limit) {
            connection.evicted.cancel();
        }
        pending_connections.retain(|connection| !connection.evicted.is_cancelled());
        self.connections = pending_connections.iter().map(Arc::downgrade).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_connections_stay_within_their_share_of_few_file_descriptors() {
        for listeners in [1, 2] {
            let mut pending_connections = PendingConnections::new(Some(1024), listeners);
            let flood = [[10, 0, 0, 1]; 100].map(|address| pending_connections.add(address.into()));
            let open = flood
                .iter()
                .filter(|connection| !connection.evicted.is_cancelled());
            assert_eq!(open.count() * listeners, 32);
        }
    }

    #[test]
    fn a_flood_displaces_neither_members_nor_other_addresses() {
        let mut pending_connections = PendingConnections::new(None, 1);
        let mut add = |host| pending_connections.add([10, 0, 0, host].into());
        let member = add(1);
        member.note_handshake();
        let other = add(2);
        let flood: Vec<_> = (0..2 * MAX_PENDING_CONNECTIONS).map(|_| add(1)).collect();
        assert!(!member.evicted.is_cancelled() && !other.evicted.is_cancelled());
        let open = flood
            .iter()
            .position(|connection| !connection.evicted.is_cancelled());
        assert_eq!(open, Some(MAX_PENDING_CONNECTIONS + 1));
    }
}
