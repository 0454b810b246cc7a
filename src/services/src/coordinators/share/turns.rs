//! Limits the work in flight for each key, so that a key that hangs holds only its own turns.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::lock;

/// A key takes memory only while a caller holds or awaits one of its turns.
pub(super) struct Turns<K> {
    each: usize,
    keys: Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

impl<K: Ord> Turns<K> {
    pub fn new(each: usize) -> Self {
        Self {
            each,
            keys: Mutex::default(),
        }
    }

    /// Serves the callers of a key in order. Cancel safe. The caller sets the deadline.
    pub async fn take(&self, key: K) -> Option<OwnedSemaphorePermit> {
        let turns = {
            let mut keys = lock(&self.keys);
            keys.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
                let turns = Arc::new(Semaphore::new(self.each));
                keys.retain(|_, turns| turns.strong_count() > 0);
                keys.insert(key, Arc::downgrade(&turns));
                turns
            })
        };
        turns.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_key_has_its_own_turns_and_is_forgotten_without_them() {
        let turns = Turns::new(2);
        let take = |key| turns.take(key).now_or_never().flatten();
        let held = [take(1), take(1), take(1), take(2)];
        assert_eq!(
            held.each_ref().map(Option::is_some),
            [true, true, false, true]
        );
        drop(held);
        assert!(take(1).is_some());
        assert_eq!(lock(&turns.keys).len(), 1);
    }
}
