//! Decides who gets the bytes of a budget next.
//!
//! * Slow connections get seven eighths of the budget together. The rest stays for prompt ones.
//! * A waiter that needs bytes of slow connections is passed, and so delays no prompt connection.
//! * The others share the bytes by fair queuing: a small request overtakes large ones, but each
//!   connection gets the same number of bytes in the long run.
//! * Among slow connections, applications take turns, however many connections each has. This is
//!   self-clocked fair queuing.
//!
//! A connection can turn slow after it got its bytes. The budget is then *overrun*, and the
//! connections close themselves ([`Ledger::must_yield`]).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::holder::Holder;
use super::requests::LARGE_BYTES;

/// One part in so many of a budget is not given to slow connections.
const RESERVE: usize = 8;

/// A waiter's virtual finish time, and a number that no other waiter has.
pub(super) type Place = (u64, u64);

/// Bytes that a caller asks for.
#[derive(Debug)]
pub(super) struct Claim {
    /// `None` for the broker's own work, which is never slow.
    pub holder: Option<Arc<Holder>>,
    pub bytes: usize,
    /// The bytes complete a frame of which the holder has a part.
    pub continues: bool,
}

impl Claim {
    /// Slow claims of one flow wait in the order of their arrival. A small request still overtakes
    /// the large ones of its application.
    fn flow(&self) -> Option<(Option<u32>, &str)> {
        let size_class = self.bytes.checked_ilog(4).filter(|_| !self.continues);
        Some((size_class, self.holder.as_ref()?.application()?))
    }
}

#[derive(Debug)]
struct Waiter {
    claim: Claim,
    is_slow: bool,
    granted: oneshot::Sender<()>,
}

#[derive(Debug)]
struct Holding {
    holder: Arc<Holder>,
    bytes: usize,
    is_slow: bool,
}

#[derive(Clone, Copy, Debug)]
struct Capacity(usize);

impl Capacity {
    fn reserve(self) -> usize {
        self.0 / RESERVE
    }

    /// Whether a claim cannot be granted while slow connections hold `slow_bytes`.
    fn waits_for_slow(self, bytes: usize, is_slow: bool, slow_bytes: usize) -> bool {
        let limit = self.0 - if is_slow { self.reserve() } else { 0 };
        slow_bytes > 0 && slow_bytes + bytes > limit
    }

    /// Whether later slow claims stay behind this passed one. A very large claim waits alone.
    fn keeps_its_turn(self, waiter: &Waiter) -> bool {
        waiter.is_slow && waiter.claim.bytes <= self.reserve()
    }
}

#[derive(Debug)]
pub(super) struct Ledger {
    capacity: Capacity,
    used_bytes: usize,
    slow_bytes: usize,
    holdings: HashMap<u64, Holding>,
    /// Waiters for bytes that return without the help of a client.
    queue: BTreeMap<Place, Waiter>,
    /// Waiters for bytes of slow connections.
    passed: BTreeMap<Place, Waiter>,
    /// The bytes that a connection would have got if it had waited all the time.
    virtual_time: u64,
    waiters: u64,
}

/// The bytes of a budget that slow connections get together.
pub(super) fn slow_limit(capacity: usize) -> usize {
    capacity - Capacity(capacity).reserve()
}

impl Ledger {
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity: Capacity(capacity),
            used_bytes: 0,
            slow_bytes: 0,
            holdings: HashMap::new(),
            queue: BTreeMap::new(),
            passed: BTreeMap::new(),
            virtual_time: 0,
            waiters: 0,
        }
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    pub fn waiting(&self) -> usize {
        self.queue.len() + self.passed.len()
    }

    /// The connection of each waiter, if it has one.
    pub fn waiters(&self) -> impl Iterator<Item = Option<u64>> {
        let waiters = self.queue.values().chain(self.passed.values());
        waiters.map(|waiter| waiter.claim.holder.as_deref().map(Holder::id))
    }

    pub fn is_within_slow_limit(&self) -> bool {
        self.slow_bytes <= slow_limit(self.capacity.0)
    }

    /// Whether anybody waits while this holder has bytes.
    pub fn is_awaited(&self, holder: &Holder) -> bool {
        self.waiting() > 0 && self.holdings.contains_key(&holder.id())
    }

    /// Whether a prompt connection waits because slow ones, such as this one, exceed their limit.
    /// A large claim beyond the reserve would also wait for slow ones within their limit.
    pub fn must_yield(&self, holder: &Holder) -> bool {
        let largest = self.capacity.reserve().max(LARGE_BYTES);
        !self.is_within_slow_limit()
            && self.holdings.contains_key(&holder.id())
            && self
                .passed
                .values()
                .any(|waiter| !waiter.is_slow && waiter.claim.bytes <= largest)
    }

    pub fn holdings(&self) -> impl Iterator<Item = (Arc<Holder>, usize)> {
        let holdings = self.holdings.values();
        holdings.map(|holding| (holding.holder.clone(), holding.bytes))
    }

    /// The bytes of the other connections of this holder's application.
    pub fn sibling_bytes(&self, holder: &Holder) -> usize {
        let siblings = self.holdings.values().filter(|other| {
            other.holder.id() != holder.id() && other.holder.application() == holder.application()
        });
        siblings.map(|holding| holding.bytes).sum()
    }

    /// Grants a claim if it overtakes nobody by that.
    pub fn try_grant(&mut self, holder: Option<&Arc<Holder>>, bytes: usize) -> bool {
        let capacity = self.capacity;
        let is_slow = holder.is_some_and(|holder| holder.is_slow());
        let must_wait = !self.queue.is_empty()
            || bytes > capacity.0 - self.used_bytes
            || capacity.waits_for_slow(bytes, is_slow, self.slow_bytes)
            || is_slow && self.passed.values().any(|w| capacity.keeps_its_turn(w));
        if !must_wait {
            self.add(holder, bytes);
        }
        !must_wait
    }

    /// `granted` gets a message when the claim has its bytes, which must not exceed the capacity.
    pub fn enqueue(&mut self, claim: Claim, granted: oneshot::Sender<()>) -> Place {
        debug_assert!(claim.bytes <= self.capacity.0);
        self.waiters += 1;
        let is_slow = claim.holder.as_ref().is_some_and(|holder| holder.is_slow());
        let predecessor = claim.flow().filter(|_| is_slow).and_then(|flow| {
            let mut passed = self.passed.iter();
            passed.rfind(|(_, other)| other.is_slow && other.claim.flow() == Some(flow))
        });
        let start = predecessor.map_or(0, |((finish, _), _)| *finish);
        let start = start.max(self.virtual_time);
        let place = (start.saturating_add(claim.bytes as u64), self.waiters);
        let waiter = Waiter {
            claim,
            is_slow,
            granted,
        };
        if is_slow {
            self.passed.insert(place, waiter);
            self.reconsider_passed();
        } else {
            self.queue.insert(place, waiter);
        }
        self.grant_in_order();
        place
    }

    /// Returns `false` if the claim has been granted.
    pub fn cancel(&mut self, place: Place) -> bool {
        let removed = self.queue.remove(&place);
        let Some(waiter) = removed.or_else(|| self.passed.remove(&place)) else {
            return false;
        };
        if waiter.is_slow {
            self.reconsider_passed();
        }
        self.grant_in_order();
        true
    }

    pub fn release(&mut self, holder: Option<&Holder>, bytes: usize) {
        debug_assert!(bytes <= self.used_bytes);
        self.used_bytes -= bytes;
        if let Some(holder) = holder
            && let Some(holding) = self.holdings.get_mut(&holder.id())
        {
            holder.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
            holding.bytes -= bytes;
            let was_slow = holding.is_slow;
            if holding.bytes == 0 {
                self.holdings.remove(&holder.id());
            }
            if was_slow {
                self.slow_bytes -= bytes;
                self.reconsider_passed();
            }
        }
        self.grant_in_order();
    }

    /// Counts a holder's bytes as slow or prompt, whichever the holder is now.
    pub fn follow(&mut self, holder: &Holder) {
        let Some(holding) = self.holdings.get_mut(&holder.id()) else {
            return;
        };
        let is_slow = holder.is_slow();
        match (std::mem::replace(&mut holding.is_slow, is_slow), is_slow) {
            (false, true) => self.slow_bytes += holding.bytes,
            (true, false) => {
                self.slow_bytes -= holding.bytes;
                self.reconsider_passed();
            }
            _ => return,
        }
        self.grant_in_order();
    }

    fn add(&mut self, holder: Option<&Arc<Holder>>, bytes: usize) {
        self.used_bytes += bytes;
        debug_assert!(self.used_bytes <= self.capacity.0);
        let Some(holder) = holder else { return };
        holder.held_bytes.fetch_add(bytes, Ordering::Relaxed);
        let holding = self.holdings.entry(holder.id()).or_insert_with(|| Holding {
            holder: holder.clone(),
            bytes: 0,
            is_slow: holder.is_slow(),
        });
        holding.bytes += bytes;
        if holding.is_slow {
            self.slow_bytes += bytes;
        }
    }

    fn grant_in_order(&mut self) {
        let capacity = self.capacity;
        while let Some(first) = self.queue.first_entry() {
            let bytes = first.get().claim.bytes;
            if capacity.waits_for_slow(bytes, first.get().is_slow, self.slow_bytes) {
                let (place, waiter) = first.remove_entry();
                self.passed.insert(place, waiter);
                continue;
            }
            if bytes > capacity.0 - self.used_bytes {
                return;
            }
            let (place, waiter) = first.remove_entry();
            self.advance_time(place, &waiter);
            let slow_bytes = self.slow_bytes;
            self.add(waiter.claim.holder.as_ref(), bytes);
            if waiter.is_slow && self.slow_bytes == slow_bytes {
                // The connection has become prompt, so its turn among the slow ones is free.
                self.reconsider_passed();
            }
            // A waiter that is gone returns the bytes itself, because its `cancel` fails.
            let _ = waiter.granted.send(());
        }
    }

    fn advance_time(&mut self, place: Place, granted: &Waiter) {
        let time = if granted.is_slow {
            // The rest of a frame may have overtaken the waiter whose turn it is.
            let mut passed = self.passed.iter();
            let next = passed.find(|(_, waiter)| self.capacity.keeps_its_turn(waiter));
            next.map_or(place, |(next, _)| place.min(*next)).0
        } else {
            let share = granted.claim.bytes.div_ceil(self.queue.len() + 1);
            self.virtual_time.saturating_add(share as u64)
        };
        self.virtual_time = self.virtual_time.max(time);
    }

    /// Moves the waiters that slow connections no longer block to the queue. The rest of a partly
    /// read frame may overtake, because the earlier waiters may need the bytes of that frame.
    fn reconsider_passed(&mut self) {
        let capacity = self.capacity;
        let slow_bytes = self.slow_bytes;
        let mut is_turn_taken = false;
        let mut promised = 0;
        let ready = self.passed.iter().filter(|(_, waiter)| {
            let bytes = waiter.claim.bytes;
            if !waiter.is_slow {
                return !capacity.waits_for_slow(bytes, false, slow_bytes);
            }
            if is_turn_taken && !waiter.claim.continues {
                return false;
            }
            if capacity.waits_for_slow(bytes, true, slow_bytes + promised) {
                is_turn_taken |= capacity.keeps_its_turn(waiter);
                return false;
            }
            promised += bytes;
            true
        });
        let ready: Vec<Place> = ready.map(|(place, _)| *place).collect();
        for place in ready {
            self.queue.extend(self.passed.remove_entry(&place));
        }
    }
}
