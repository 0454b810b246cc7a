//! The bytes that coordinators keep: of groups the members with their metadata and assignments,
//! requests that wait, and committed offsets; of transactional ids their states and partitions.
//!
//! The group coordinators of a process share one [`GroupMemory`], and its transaction coordinators
//! share another. A [`Share`] is the part of one group or one transactional id, and returns when
//! its owner is dropped. Records of the log are always loaded: only requests are rejected.
//!
//! Read next: `family.rs` (which names belong to one application), `ledger.rs` (who may grow).

mod family;
mod ledger;
mod share;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use strandline_types::sync::{Mutex, MutexGuard};

#[doc(hidden)]
pub use family::family_of;
use ledger::{Account, Ledger};
pub(crate) use ledger::{LargestUsers, Need, Principal};
pub(crate) use share::{Payer, Share, SharesByGroup};

/// The memory for all groups of a process.
#[derive(Debug)]
pub struct GroupMemory {
    limit: usize,
    /// The total of the ledger, for readers that take no lock.
    used: AtomicUsize,
    refused: AtomicUsize,
    /// The part of `refused` that is no longer recent.
    refused_long_ago: AtomicUsize,
    expired_early: AtomicUsize,
    ledger: Mutex<Ledger>,
    of_transactions: OnceLock<Arc<Self>>,
}

impl GroupMemory {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
            refused_long_ago: AtomicUsize::new(0),
            expired_early: AtomicUsize::new(0),
            ledger: Mutex::new(Ledger::new(limit)),
            of_transactions: OnceLock::new(),
        }
    }

    /// Bytes that groups have now, and the limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.used.load(Ordering::Relaxed), self.limit)
    }

    /// How often a request found no room.
    pub fn refused(&self) -> usize {
        self.refused.load(Ordering::Relaxed)
    }

    /// Takes memory for a share partition; `None` if the limit is reached.
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        self.reserve_for("", bytes)
    }

    /// The same, on the account of `group`.
    #[doc(hidden)]
    pub fn reserve_for(self: &Arc<Self>, group: &str, bytes: usize) -> Option<Reservation> {
        let mut share = Payer::new(self.clone()).share(group);
        share.has_room_for(bytes, Need::Growth).then(|| {
            share.set(bytes);
            Reservation {
                share,
                base_bytes: bytes,
            }
        })
    }

    /// The separate pool for transactional ids, which is half as large as this one.
    #[doc(hidden)]
    pub fn of_transactions(&self) -> &Arc<Self> {
        self.of_transactions
            .get_or_init(|| Arc::new(Self::new(self.limit / 2)))
    }

    /// The names or the principal with the most bytes, and these bytes. The text is from outside.
    #[doc(hidden)]
    pub fn largest_user(&self) -> Option<(String, usize)> {
        self.ledger().largest_user()
    }

    /// Whether a request was rejected beyond those of [`Self::note_old_rejections`].
    #[doc(hidden)]
    pub fn has_refused_recently(&self) -> bool {
        self.refused() > self.refused_long_ago.load(Ordering::Relaxed)
    }

    /// The caller has a clock, and says that the first `count` rejections are no longer recent.
    #[doc(hidden)]
    pub fn note_old_rejections(&self, count: usize) {
        self.refused_long_ago.store(count, Ordering::Relaxed);
    }

    /// The tombstones that coordinators have appended for transactional ids to free this memory.
    #[doc(hidden)]
    pub fn expired_early(&self) -> usize {
        self.expired_early.load(Ordering::Relaxed)
    }

    pub(crate) fn note_early_expiry(&self) {
        self.expired_early.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether what nobody needs is given up now, and not only when positions are looked at for expiry.
    pub(crate) fn is_scarce(&self) -> bool {
        let (used, limit) = self.usage();
        used > limit / 2
    }

    /// The bytes above two thirds of the limit. Early expiry frees them before anybody is rejected.
    pub(crate) fn pressure_bytes(&self) -> usize {
        let (used, limit) = self.usage();
        used.saturating_sub(limit / 3 * 2)
    }

    pub(crate) fn largest_users(&self) -> LargestUsers {
        self.ledger().largest_users()
    }

    fn admits(&self, account: &Account, bytes: usize, need: Need) -> bool {
        let (used, limit) = self.usage();
        // No account has reached its share of a pool that is this empty.
        let fits = bytes == 0
            || used.saturating_add(bytes) <= limit / 4 * 3
            || self.ledger().admits(account, bytes, need);
        if !fits {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        fits
    }

    /// Changes a part of an account from `before` to `after` bytes.
    fn book(&self, account: &mut Arc<Account>, before: usize, after: usize) {
        let mut ledger = self.ledger();
        ledger.book(account, before, after);
        self.used.store(ledger.used_bytes(), Ordering::Relaxed);
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }
}

/// Memory that is returned when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    share: Share,
    base_bytes: usize,
}

impl Reservation {
    /// Counts `bytes` on top of those that were reserved.
    pub(crate) fn set_further(&mut self, bytes: usize) {
        self.share.set(self.base_bytes + bytes);
    }
}

#[cfg(test)]
mod tests;
