//! The times of the next attempts of many operations, each with its own [`Backoff`].

use std::collections::HashMap;
use std::hash::Hash;

use strandline_net::Backoff;
use strandline_types::MonotonicMs;

#[derive(Debug)]
pub struct BackOff<K> {
    failed: HashMap<K, (Backoff, MonotonicMs)>,
}

impl<K> Default for BackOff<K> {
    fn default() -> Self {
        Self {
            failed: HashMap::new(),
        }
    }
}

impl<K: Hash + Eq + Clone> BackOff<K> {
    pub fn is_due(&self, key: &K, now: MonotonicMs) -> bool {
        self.failed.get(key).is_none_or(|(_, at)| *at <= now)
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.failed.contains_key(key)
    }

    /// Whether it failed, and may be tried again.
    pub fn is_waited_for(&self, key: &K, now: MonotonicMs) -> bool {
        self.failed.get(key).is_some_and(|(_, at)| *at <= now)
    }

    /// When the next of those that failed is due; not those that were due at `since`.
    pub fn next_due(&self, since: MonotonicMs) -> Option<MonotonicMs> {
        let later = self.failed.values().map(|(_, at)| *at);
        later.filter(|at| *at > since).min()
    }

    /// Whether one of these is due by then.
    pub fn is_any_due(&self, which: impl Fn(&K) -> bool, by: MonotonicMs) -> bool {
        let mut failed = self.failed.iter();
        failed.any(|(key, (_, at))| which(key) && *at <= by)
    }

    /// Has these tried again by then at the latest.
    pub fn hasten(&mut self, which: impl Fn(&K) -> bool, by: MonotonicMs) {
        for (key, (_, at)) in &mut self.failed {
            if which(key) {
                *at = (*at).min(by);
            }
        }
    }

    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.failed.retain(|key, _| keep(key));
    }

    /// Returns whether it had failed.
    pub fn forget(&mut self, key: &K) -> bool {
        self.failed.remove(key).is_some()
    }

    /// How many of these have failed.
    pub fn count(&self, which: impl Fn(&K) -> bool) -> usize {
        self.failed.keys().filter(|key| which(key)).count()
    }

    /// Returns the delay in milliseconds. `policy` has the pauses of an operation that has not failed
    /// before, and a factor around 1.
    pub fn failed(&mut self, key: &K, policy: (Backoff, f64), now: MonotonicMs) -> i64 {
        let (first, jitter) = policy;
        let (backoff, at) = self.failed.entry(key.clone()).or_insert((first, now));
        let delay = (backoff.next_pause().as_millis() as f64 * jitter) as i64;
        *at = now.plus_ms(delay);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_bound_and_ends_with_a_success() {
        let ms = std::time::Duration::from_millis;
        let policy = |first, longest| (Backoff::new(ms(first), ms(longest)), 1.0);
        let mut back_off = BackOff::default();
        let start = MonotonicMs::default();
        assert!(back_off.is_due(&"p", start));
        let delays = [200, 400, 800, 1000, 1000];
        for delay in delays {
            assert_eq!(back_off.failed(&"p", policy(200, 1000), start), delay);
        }
        assert!(!back_off.is_due(&"p", start.plus_ms(999)));
        assert!(back_off.is_due(&"p", start.plus_ms(1000)));
        assert!(back_off.is_due(&"q", start));
        assert_eq!(back_off.next_due(start), Some(start.plus_ms(1000)));
        assert_eq!(back_off.next_due(start.plus_ms(1000)), None);
        assert!(back_off.is_waited_for(&"p", start.plus_ms(1000)));
        assert!(!back_off.is_waited_for(&"q", start.plus_ms(1000)));
        assert!(!back_off.is_any_due(|_| true, start.plus_ms(999)));
        back_off.hasten(|key| *key == "p", start.plus_ms(5));
        assert!(back_off.is_any_due(|_| true, start.plus_ms(5)));
        assert!(back_off.forget(&"p"));
        assert!(!back_off.forget(&"p"));
        assert_eq!(back_off.failed(&"p", policy(200, 1000), start), 200);
        for _ in 0..100 {
            back_off.failed(&"q", policy(u64::MAX, u64::MAX), start);
        }
    }
}
