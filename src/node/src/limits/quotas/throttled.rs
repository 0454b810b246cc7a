//! How often and how long each user was throttled, for the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use strandline_types::sync::Mutex;

use super::kind::QuotaKind;

/// Estimated bytes of all counters. Users that find no room share the counters of the empty name.
const COUNTERS_BYTES: usize = 256 << 10;
/// Bytes of a counter, but for the user's name.
const COUNTER_BYTES: usize = 100;

/// Requests and their waits, by the key of the quota and by user.
type Counters = BTreeMap<(&'static str, String), (u64, Duration)>;

/// The counters, and their estimated bytes.
#[derive(Default)]
pub struct Throttled(Mutex<(Counters, usize)>);

impl Throttled {
    pub(super) fn note(&self, kind: QuotaKind, user: &str, wait: Duration) {
        let (counters, bytes) = &mut *self.0.lock();
        let mut key = (kind.key(), user.to_owned());
        if !counters.contains_key(&key) {
            let needed = *bytes + COUNTER_BYTES + user.len();
            if needed <= COUNTERS_BYTES {
                *bytes = needed;
            } else {
                key.1 = String::new();
            }
        }
        let (requests, waited) = counters.entry(key).or_default();
        *requests += 1;
        *waited = waited.saturating_add(wait);
    }

    pub fn counters(&self) -> Counters {
        let known = self.0.lock();
        known.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ever_new_users_are_counted_without_ever_new_counters() {
        let throttled = Throttled::default();
        for user in 0..10_000 {
            throttled.note(QuotaKind::Fetch, &user.to_string(), Duration::from_secs(1));
        }
        let counters = throttled.counters();
        assert!(counters.len() * COUNTER_BYTES <= COUNTERS_BYTES);
        assert_eq!(counters.values().map(|c| c.0).sum::<u64>(), 10_000);
    }
}
