//! Limits the number of segments that are copied at once.

use std::sync::Arc;

use strandline_types::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) struct CopySlots {
    free: Arc<Semaphore>,
    /// Free and taken.
    total: Mutex<usize>,
}

impl CopySlots {
    pub fn new(slots: i64) -> Self {
        let empty = Self {
            free: Arc::new(Semaphore::new(0)),
            total: Mutex::new(0),
        };
        empty.resize(slots);
        empty
    }

    /// A slot that is taken is removed by a later call. Every finished copy leads to one.
    pub fn resize(&self, slots: i64) {
        let wanted = (slots.max(1) as usize).min(Semaphore::MAX_PERMITS);
        let mut total = self.total.lock();
        self.free.add_permits(wanted.saturating_sub(*total));
        *total = wanted.max(*total) - self.free.forget_permits(total.saturating_sub(wanted));
    }

    pub async fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.free.clone().acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn taken_slots_are_removed_after_their_return() {
        let slots = CopySlots::new(3);
        let taken = [slots.take().await, slots.take().await];
        slots.resize(1);
        drop(taken);
        slots.resize(1);
        assert_eq!(slots.free.available_permits(), 1);
        slots.resize(4);
        assert_eq!(slots.free.available_permits(), 4);
    }
}
