//! A number of slots, of which one user gets only a part.
//!
//! A user's surplus requests wait in a queue of that user, so another user waits behind a few at most.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use strandline_types::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::pool::largest_named;

/// Slots for each key, so that a key that hangs holds only its own.
pub struct KeyedSlots<K> {
    each: usize,
    keys: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedSlots<K> {
    pub fn new(each: usize) -> Self {
        Self {
            each,
            keys: Mutex::default(),
        }
    }

    /// Serves the callers of a key in order. Cancel safe. The caller sets the deadline.
    pub async fn take(&self, key: K) -> Option<OwnedSemaphorePermit> {
        self.slots_of(key).acquire_owned().await.ok()
    }

    fn slots_of(&self, key: K) -> Arc<Semaphore> {
        let mut keys = self.keys.lock();
        if let Some(slots) = keys.get(&key).and_then(Weak::upgrade) {
            return slots;
        }
        // Unused keys go only when the table is full, so that a new key does not visit all others.
        if keys.len() == keys.capacity() {
            keys.retain(|_, slots| slots.strong_count() > 0);
            let used = keys.len();
            keys.shrink_to(2 * used);
            keys.reserve(used);
        }
        let slots = Arc::new(Semaphore::new(self.each));
        keys.insert(key, Arc::downgrade(&slots));
        slots
    }
}

pub struct FairSlots {
    all: Arc<Semaphore>,
    users: KeyedSlots<String>,
}

/// Frees its slot when it is dropped.
pub struct Slot {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl FairSlots {
    pub fn new(all: usize, of_one_user: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(all)),
            users: KeyedSlots::new(of_one_user),
        }
    }

    /// Waits for a slot. Cancel safe.
    pub async fn take(&self, user: String) -> Slot {
        let own = self.users.take(user).await;
        let shared = self.all.clone().acquire_owned().await.ok();
        Slot {
            _permits: [own, shared],
        }
    }

    pub fn try_take(&self, user: String) -> Option<Slot> {
        let own = self.users.slots_of(user).try_acquire_owned().ok()?;
        let shared = self.all.clone().try_acquire_owned().ok()?;
        Some(Slot {
            _permits: [Some(own), Some(shared)],
        })
    }

    /// The user that holds or awaits the most slots, and their number.
    pub(crate) fn largest_user(&self) -> Option<(String, usize)> {
        let users = self.users.keys.lock();
        let counts = users
            .iter()
            .map(|(user, own)| (user.as_str(), own.strong_count()));
        largest_named(counts)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_key_has_its_own_turns_and_is_forgotten_without_them() {
        let slots = KeyedSlots::new(2);
        let take = |key| slots.take(key).now_or_never().flatten();
        let held = [take(1), take(1), take(1), take(2)];
        assert_eq!(
            held.each_ref().map(Option::is_some),
            [true, true, false, true]
        );
        assert!((3..1000).all(|key| take(key).is_some()));
        assert!(take(1).is_none() && slots.keys.lock().len() < 10);
        drop(held);
        assert!(take(1).is_some());
    }

    #[tokio::test]
    async fn the_queue_of_one_user_delays_no_other_user() {
        let slots = FairSlots::new(1, 1);
        let held = slots.take("busy".into()).await;
        let mut queue: Vec<_> = (0..50).map(|_| slots.take("busy".into()).boxed()).collect();
        let mut other = slots.take("other".into()).boxed();
        for waiting in queue.iter_mut().chain([&mut other]) {
            assert!(waiting.now_or_never().is_none());
        }
        drop(held);
        assert!(queue.iter_mut().all(|next| next.now_or_never().is_none()));
        assert!(other.now_or_never().is_some());
    }
}
