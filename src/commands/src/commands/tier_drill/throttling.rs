//! Tells a read that a busy store delays from one that fails. The drill reads as a consumer, and
//! Kafka's error code is the same for both.

use std::time::{Duration, Instant};

use strandline_tiering::store::{Caller, Failure, RemoteStore};

/// The broker may pause for so long before it repeats a download that was throttled.
const AFTEREFFECT: Duration = Duration::from_secs(15);

pub(super) struct Throttling {
    stores: Option<RemoteStore>,
    /// The store that has last throttled a read, and when.
    seen: Option<(String, Instant)>,
    /// The store whose throttling has outlasted a wait.
    pub outlasted_by: Option<String>,
}

impl Throttling {
    pub fn of(stores: Option<RemoteStore>) -> Self {
        Self {
            stores,
            seen: None,
            outlasted_by: None,
        }
    }

    /// Whether a wait that `began` has passed its `deadline`. Throttling extends the wait to the
    /// deadline of an operator's request. Call this after each failed attempt.
    pub fn is_overdue(&mut self, began: Instant, deadline: Instant) -> bool {
        for (_, store) in self.stores.iter().flat_map(RemoteStore::all) {
            let failing = store.health().failing_reads;
            if failing.is_some_and(|failing| failing.last == Failure::Throttled) {
                self.seen = Some((store.place().to_owned(), Instant::now()));
            }
        }
        if Instant::now() <= deadline {
            return false;
        }
        match &self.seen {
            Some((place, at)) if at.elapsed() < AFTEREFFECT => {
                let is_outlasted = began.elapsed() > Caller::Operator.deadline();
                self.outlasted_by = is_outlasted.then(|| place.clone());
                is_outlasted
            }
            _ => true,
        }
    }
}
