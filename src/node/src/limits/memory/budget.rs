//! A number of bytes that the process shares. `ledger.rs` decides who gets them next.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use strandline_types::sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::holder::Holder;
use super::ledger::{Claim, Ledger, Place, slow_limit};
use crate::limits::pool::{PoolUnit, PoolUsage, largest_named};

/// Claims are rounded up to this unit, which covers the overhead of a small buffer.
const UNIT_BYTES: usize = 1 << 10;
/// A budget is reported as full when callers have waited for it without a break for so long.
const FULL_AFTER: Duration = Duration::from_secs(1);

/// Bytes that are given out until [`Held`] returns them.
#[derive(Debug)]
pub struct Budget {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    capacity_bytes: usize,
    /// A copy from the ledger, because a fetch reads it for each partition.
    used_bytes: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    ledger: Ledger,
    contended_since: Option<Instant>,
}

/// A part of a budget; returned when the value is dropped.
#[derive(Debug)]
pub struct Held {
    shared: Arc<Shared>,
    holder: Option<Arc<Holder>>,
    bytes: usize,
}

/// A buffer that returns its part of a budget when its last slice is dropped.
struct Counted {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Withdraws a claim whose caller stops waiting.
struct Waiting<'a> {
    held: &'a Held,
    bytes: usize,
    /// `None` once the caller has the bytes.
    place: Option<Place>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(place) = self.place else { return };
        self.held.shared.change(|ledger| {
            if !ledger.cancel(place) {
                ledger.release(self.held.holder.as_deref(), self.bytes);
            }
        });
    }
}

fn rounded(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES).saturating_mul(UNIT_BYTES)
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state.ledger);
        let used_bytes = state.ledger.used_bytes();
        self.used_bytes.store(used_bytes, Ordering::Relaxed);
        if state.ledger.waiting() == 0 {
            state.contended_since = None;
        } else {
            state.contended_since.get_or_insert_with(Instant::now);
        }
        result
    }

    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.lock())
    }
}

impl Budget {
    pub fn new(bytes: usize) -> Self {
        // The sum of two claims must not overflow.
        let capacity_bytes = rounded(bytes.clamp(1, usize::MAX / 4));
        let state = State {
            ledger: Ledger::new(capacity_bytes),
            contended_since: None,
        };
        let shared = Shared {
            capacity_bytes,
            used_bytes: AtomicUsize::new(0),
            state: Mutex::new(state),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub fn capacity_bytes(&self) -> usize {
        self.shared.capacity_bytes
    }

    pub fn free_bytes(&self) -> usize {
        self.capacity_bytes().saturating_sub(self.used_bytes())
    }

    pub fn used_bytes(&self) -> usize {
        self.shared.used_bytes.load(Ordering::Relaxed)
    }

    /// Whether a caller waits for bytes now.
    pub fn is_contended(&self) -> bool {
        self.shared.read(|state| state.ledger.waiting() > 0)
    }

    /// Waits until `bytes` are free; more than the whole budget waits until all of it is free.
    /// A caller that is dropped while it waits has taken nothing.
    pub async fn take(&self, bytes: usize) -> Held {
        let mut held = self.nothing(None);
        held.grow_to(bytes).await;
        held
    }

    /// The bytes, if they are free now and nobody waits for them.
    pub fn try_take(&self, bytes: usize) -> Option<Held> {
        self.try_take_as(None, bytes)
    }

    /// As [`Self::take`], for a connection.
    #[doc(hidden)]
    pub async fn take_for(&self, holder: &Arc<Holder>, bytes: usize) -> Held {
        let mut held = self.nothing(Some(holder));
        held.grow_to(bytes).await;
        held
    }

    /// As [`Self::try_take`], for a connection.
    #[doc(hidden)]
    pub fn try_take_for(&self, holder: &Arc<Holder>, bytes: usize) -> Option<Held> {
        self.try_take_as(Some(holder), bytes)
    }

    fn try_take_as(&self, holder: Option<&Arc<Holder>>, bytes: usize) -> Option<Held> {
        let bytes = rounded(bytes);
        let is_granted = bytes == 0 || self.shared.change(|l| l.try_grant(holder, bytes));
        is_granted.then(|| Held {
            shared: self.shared.clone(),
            holder: holder.cloned(),
            bytes,
        })
    }

    fn nothing(&self, holder: Option<&Arc<Holder>>) -> Held {
        Held {
            shared: self.shared.clone(),
            holder: holder.cloned(),
            bytes: 0,
        }
    }

    /// The bytes that slow connections get together.
    pub(super) fn slow_limit_bytes(&self) -> usize {
        slow_limit(self.capacity_bytes())
    }

    pub(super) fn inspect<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.shared.read(|state| read(&state.ledger))
    }

    pub(super) fn follow(&self, holder: &Holder) {
        self.shared.change(|ledger| ledger.follow(holder));
    }

    /// Reports budgets as one pool.
    pub(super) fn usage(name: &'static str, budgets: &[&Self]) -> PoolUsage {
        let mut usage = PoolUsage::new(name, PoolUnit::Bytes, 0, 0);
        let mut holdings = Vec::new();
        // A frame can wait in two lanes.
        let mut waiting = HashSet::new();
        for budget in budgets {
            usage.limit += budget.capacity_bytes();
            budget.shared.read(|state| {
                usage.used += state.ledger.used_bytes();
                let is_new = |id: &Option<u64>| id.is_none_or(|id| waiting.insert(id));
                usage.waiting += state.ledger.waiters().filter(is_new).count();
                let since = state.contended_since;
                usage.is_full |= since.is_some_and(|since| since.elapsed() >= FULL_AFTER);
                holdings.extend(state.ledger.holdings());
            });
        }
        let clients = holdings
            .iter()
            .map(|(holder, bytes)| (holder.name(), *bytes));
        usage.largest_user = largest_named(clients);
        usage
    }
}

impl Held {
    /// Returns all but `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        let surplus = self.bytes.saturating_sub(rounded(bytes));
        if surplus > 0 {
            self.bytes -= surplus;
            let holder = self.holder.as_deref();
            self.shared.change(|ledger| ledger.release(holder, surplus));
        }
    }

    /// Returns the part when the last slice of `bytes` is dropped.
    pub fn until_dropped(self, bytes: Bytes) -> Bytes {
        if self.bytes == 0 {
            return bytes;
        }
        Bytes::from_owner(Counted { bytes, _held: self })
    }

    /// Waits until the part has `bytes`, or the whole budget. A cancelled call changes nothing.
    pub(super) async fn grow_to(&mut self, bytes: usize) {
        let wanted = rounded(bytes).min(self.shared.capacity_bytes);
        let bytes = wanted.saturating_sub(self.bytes);
        if bytes == 0 {
            return;
        }
        let queued = self.shared.change(|ledger| {
            if ledger.try_grant(self.holder.as_ref(), bytes) {
                return None;
            }
            let claim = Claim {
                holder: self.holder.clone(),
                bytes,
                continues: self.bytes > 0,
            };
            let (sender, granted) = oneshot::channel();
            Some((ledger.enqueue(claim, sender), granted))
        });
        if let Some((place, granted)) = queued {
            let mut waiting = Waiting {
                held: self,
                bytes,
                place: Some(place),
            };
            // The ledger drops the sender only with a grant.
            let _ = granted.await;
            waiting.place = None;
        }
        self.bytes += bytes;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::limits::memory::Slowness;

    const LIMIT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn bytes_return_with_the_last_slice_of_their_buffer() {
        let budget = Budget::new(100 << 10);
        let held = budget.take(64 << 10).await;
        let buffer = held.until_dropped(Bytes::from(vec![7; 64 << 10]));
        let slice = buffer.slice(5..6);
        assert_eq!(budget.used_bytes(), 64 << 10);
        assert!(budget.try_take(64 << 10).is_none());
        drop(buffer);
        let late = tokio::time::timeout(LIMIT, budget.take(64 << 10)).await;
        assert!(late.is_err(), "a slice is still there");
        drop(slice);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn more_than_the_budget_gets_all_of_it_and_a_waiter_is_seen() {
        let budget = Budget::new(10 << 10);
        assert!(budget.try_take(11 << 10).is_none());
        let mut all = budget.take(1 << 40).await;
        assert_eq!(budget.free_bytes(), 0);
        let taking = budget.take(3 << 10);
        let mut taking = std::pin::pin!(taking);
        let waited = tokio::time::timeout(LIMIT, &mut taking).await;
        assert!(waited.is_err() && budget.is_contended());
        all.shrink(2 << 10);
        let three = tokio::time::timeout(LIMIT, taking).await.unwrap();
        assert!(!budget.is_contended());
        assert_eq!(budget.used_bytes(), 5 << 10);
        drop((all, three));
        assert_eq!(budget.used_bytes(), 0);
    }

    fn slow() -> Arc<Holder> {
        let holder = Holder::default();
        holder.add(Slowness::Reading);
        Arc::new(holder)
    }

    #[tokio::test(start_paused = true)]
    async fn slow_connections_leave_an_eighth_and_their_waiters_delay_nobody() {
        let budget = Budget::new(80 << 10);
        let (offender, bystander) = (slow(), Arc::default());
        offender.set_name("User:batch", "job");
        let mut held: Vec<_> =
            std::iter::from_fn(|| budget.try_take_for(&offender, 10 << 10)).collect();
        assert_eq!(held.len(), 7);
        let mut next = budget.take_for(&offender, 10 << 10).boxed();
        // A prompt claim that needs the bytes of slow connections is passed, too.
        let mut large = budget.take_for(&bystander, 30 << 10).boxed();
        assert!(tokio::time::timeout(LIMIT, &mut next).await.is_err());
        assert!((&mut large).now_or_never().is_none());
        assert!(budget.try_take_for(&bystander, 10 << 10).is_some());
        assert!(!budget.inspect(|ledger| ledger.must_yield(&offender)));
        let usage = Budget::usage("test", &[&budget]);
        let largest = ("User:batch with client id \"job\"".to_owned(), 70 << 10);
        assert_eq!((usage.is_full, usage.waiting), (true, 2));
        assert_eq!(usage.largest_user, Some(largest));
        held.truncate(2);
        assert!(next.now_or_never().is_some() && large.now_or_never().is_some());
    }

    #[test]
    fn slow_applications_take_turns_however_many_connections_they_have() {
        let budget = &Budget::new(80 << 10);
        let claim = |client_id: String| {
            let holder = slow();
            holder.set_name("User:ANONYMOUS", &client_id);
            let taking = async move { (budget.take_for(&holder, 10 << 10).await, client_id) };
            taking.boxed()
        };
        let mut held: Vec<_> = (0..7)
            .map(|_| budget.try_take_for(&slow(), 10 << 10))
            .collect();
        let crowd = (0..100).map(|number| format!("edge-{number}"));
        let mut waiting: Vec<_> = crowd.chain(["distant".into()]).map(claim).collect();
        let mut turns = Vec::new();
        for _ in 0..600 {
            assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
            held.pop();
            let mut all = waiting.iter_mut().enumerate();
            let granted = all.find_map(|(at, one)| Some((at, one.now_or_never()?)));
            let (at, (bytes, client_id)) = granted.unwrap();
            held.push(Some(bytes));
            turns.push(client_id == "distant");
            waiting[at] = claim(client_id);
        }
        let has_both = |turns: &[bool]| turns.contains(&true) && turns.contains(&false);
        assert!(turns.windows(3).all(has_both), "{turns:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_turn_slow_yield_only_when_a_prompt_one_waits() {
        let budget = Budget::new(80 << 10);
        let (offender, other) = (Arc::<Holder>::default(), slow());
        let _held = budget.take_for(&offender, 80 << 10).await;
        offender.add(Slowness::Sending);
        budget.follow(&offender);
        let must_yield = |holder| budget.inspect(|ledger| ledger.must_yield(holder));
        let mut slow_waiter = budget.take_for(&other, 1).boxed();
        assert!((&mut slow_waiter).now_or_never().is_none());
        assert!(!must_yield(&offender));
        let mut prompt_waiter = budget.take(1).boxed();
        assert!((&mut prompt_waiter).now_or_never().is_none());
        assert!(must_yield(&offender) && !must_yield(&other));
    }

    #[tokio::test(start_paused = true)]
    async fn no_connection_yields_to_a_claim_beyond_the_reserve() {
        let budget = Budget::new(120 << 20);
        let paused = Arc::<Holder>::default();
        let _held = budget.take_for(&paused, 110 << 20).await;
        paused.add(Slowness::Sending);
        budget.follow(&paused);
        for (megabytes, must_yield) in [(100, false), (15, true)] {
            let mut waiter = budget.take(megabytes << 20).boxed();
            assert!((&mut waiter).now_or_never().is_none());
            assert_eq!(
                budget.inspect(|ledger| ledger.must_yield(&paused)),
                must_yield
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_claim_overtakes_large_ones_and_starves_none() {
        let budget = Budget::new(100 << 10);
        let mut held = budget.take(100 << 10).await;
        let mut large: Vec<_> = (0..5).map(|_| budget.take(100 << 10).boxed()).collect();
        assert!(large.iter_mut().all(|one| one.now_or_never().is_none()));
        // A client that always has a small claim in flight, and one waiting.
        let mut overtaken = 0;
        loop {
            let mut small = budget.take(10 << 10).boxed();
            let early = (&mut small).now_or_never();
            drop(held);
            let Some(granted) = early.or_else(|| small.now_or_never()) else {
                break;
            };
            held = granted;
            overtaken += 1;
            assert!(overtaken < 100, "the large claims starve");
        }
        assert!(overtaken > 5, "{overtaken}");
        for one in large {
            assert!(one.now_or_never().is_some());
        }
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_leaves_after_its_grant_returns_the_bytes() {
        let budget = Budget::new(10 << 10);
        let holder = Arc::default();
        let all = budget.take(10 << 10).await;
        let mut waiter = budget.take_for(&holder, 4 << 10).boxed();
        assert!((&mut waiter).now_or_never().is_none());
        drop(all);
        assert_eq!(holder.held_bytes(), 4 << 10);
        drop(waiter);
        assert_eq!((budget.used_bytes(), holder.held_bytes()), (0, 0));
    }
}
