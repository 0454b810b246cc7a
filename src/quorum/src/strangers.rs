//! Bounds the connections of a controller listener whose peers have not introduced themselves, so that
//! a misdirected client cannot use up the file descriptors. Members are not counted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio_util::sync::CancellationToken;

const MAX_STRANGERS: usize = 256;
/// The other listeners leave one part in so many of the file descriptors to the controllers.
const DESCRIPTOR_SHARE: u64 = 32;

/// An accepted connection, which counts until it is introduced or dropped.
pub(crate) struct Arrival {
    address: IpAddr,
    is_introduced: AtomicBool,
    /// Cancelled if the connection must make room.
    pub displaced: CancellationToken,
}

impl Arrival {
    pub fn note_introduced(&self) {
        self.is_introduced.store(true, Ordering::Relaxed);
    }
}

pub(crate) struct Strangers {
    limit: usize,
    /// The oldest is the first.
    arrivals: Vec<Weak<Arrival>>,
}

impl Strangers {
    /// `descriptors` is `RLIMIT_NOFILE`, if there is a limit. The `listeners` divide one share.
    pub fn new(descriptors: Option<u64>, listeners: usize) -> Self {
        let share = descriptors.and_then(|all| usize::try_from(all / DESCRIPTOR_SHARE).ok());
        let share = share.and_then(|share| share.checked_div(listeners));
        Self {
            limit: share.unwrap_or(MAX_STRANGERS).clamp(1, MAX_STRANGERS),
            arrivals: Vec::new(),
        }
    }

    /// At the limit, the oldest stranger of the address that has the most makes room.
    pub fn add(&mut self, address: IpAddr) -> Arc<Arrival> {
        if self.arrivals.len() >= self.limit {
            self.make_room();
        }
        let arrival = Arc::new(Arrival {
            address,
            is_introduced: AtomicBool::new(false),
            displaced: CancellationToken::new(),
        });
        self.arrivals.push(Arc::downgrade(&arrival));
        arrival
    }

    fn make_room(&mut self) {
        let mut strangers: Vec<_> = self.arrivals.iter().filter_map(Weak::upgrade).collect();
        strangers.retain(|one| !one.is_introduced.load(Ordering::Relaxed));
        let mut counts = HashMap::<IpAddr, usize>::new();
        for one in &strangers {
            *counts.entry(one.address).or_default() += 1;
        }
        let numbered = strangers.iter().enumerate();
        let surplus = numbered.max_by_key(|(age, one)| (counts.get(&one.address), Reverse(*age)));
        if let Some((_, one)) = surplus.filter(|_| strangers.len() >= self.limit) {
            one.displaced.cancel();
        }
        strangers.retain(|one| !one.displaced.is_cancelled());
        self.arrivals = strangers.iter().map(Arc::downgrade).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_stay_within_their_share_of_few_file_descriptors() {
        for listeners in [1, 2] {
            let mut strangers = Strangers::new(Some(1024), listeners);
            let flood = [[10, 0, 0, 1]; 100].map(|address| strangers.add(address.into()));
            let open = flood.iter().filter(|one| !one.displaced.is_cancelled());
            assert_eq!(open.count() * listeners, 32);
        }
    }

    #[test]
    fn a_flood_displaces_neither_members_nor_other_addresses() {
        let mut strangers = Strangers::new(None, 1);
        let mut add = |host| strangers.add([10, 0, 0, host].into());
        let member = add(1);
        member.note_introduced();
        let other = add(2);
        let flood: Vec<_> = (0..2 * MAX_STRANGERS).map(|_| add(1)).collect();
        assert!(!member.displaced.is_cancelled() && !other.displaced.is_cancelled());
        let open = flood.iter().position(|one| !one.displaced.is_cancelled());
        assert_eq!(open, Some(MAX_STRANGERS + 1));
    }
}
