//! Loads that several readers share.

use std::collections::HashMap;
use std::hash::Hash;

use futures::future::{BoxFuture, Shared, WeakShared};
use strandline_types::sync::Mutex;

use super::FetchError;

type Loading<T> = BoxFuture<'static, Result<T, FetchError>>;

/// Dropping the last clone cancels the load, or frees its result.
pub(crate) type Load<T> = Shared<Loading<T>>;

pub(super) struct Flights<K, T>(Mutex<HashMap<K, WeakShared<Loading<T>>>>);

impl<K: Hash + Eq, T: Clone> Flights<K, T> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    /// The load that another reader holds, unless it has failed; else a new one.
    pub fn join(&self, key: K, start: impl FnOnce() -> Load<T>) -> Load<T> {
        let mut flights = self.0.lock();
        if let Some(load) = flights.get(&key).and_then(WeakShared::upgrade)
            && !matches!(load.peek(), Some(Err(_)))
        {
            return load;
        }
        if flights.len() == flights.capacity() {
            flights.retain(|_, load| load.upgrade().is_some());
            let live = flights.len();
            flights.reserve(live);
        }
        let load = start();
        flights.extend(load.downgrade().map(|weak| (key, weak)));
        load
    }
}
