//! The requests that wait for a commit of the flush journal, and the rule by which they share one
//! (ADR 46).
//!
//! Appends arrive in groups: the partitions of one request, or the next requests of the producers
//! that a commit has just acknowledged. A commit that begins with the first of a group makes the
//! others wait for two flushes. So a commit waits briefly for as many requests as were in flight
//! before. With one request in flight, a commit never waits. Nor does one on a fast disk, where a
//! commit that overlaps the next requests gains more than a shared one.

use std::time::Duration;

use strandline_types::sync::{Condvar, Mutex, MutexGuard};

/// A slow commit does not make the next one wait longer than this.
const MAX_LINGER: Duration = Duration::from_millis(1);

/// After a faster commit, the next one does not wait.
const MIN_COMMIT_TIME: Duration = Duration::from_micros(500);

/// The group that the next commit waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ExpectedGroup {
    requests: usize,
    linger: Duration,
}

impl ExpectedGroup {
    /// After a commit that took `duration`, with `requests` in it or in the queue.
    pub fn after(requests: usize, duration: Duration) -> Self {
        if duration < MIN_COMMIT_TIME {
            return Self::default();
        }
        Self {
            requests,
            linger: MAX_LINGER.min(duration / 2),
        }
    }
}

/// A queue with one receiver, which wakes once for a group.
pub(super) struct CommitQueue<Request> {
    state: Mutex<State<Request>>,
    arrived: Condvar,
}

struct State<Request> {
    /// Each partition has at most one request here.
    requests: Vec<Request>,
    /// The number of requests that wakes the receiver; 0 while it does not wait.
    awaited: usize,
    is_closed: bool,
}

impl<Request> CommitQueue<Request> {
    pub fn new() -> Self {
        Self {
            state: Mutex::new(State {
                requests: Vec::new(),
                awaited: 0,
                is_closed: false,
            }),
            arrived: Condvar::new(),
        }
    }

    pub fn push(&self, request: Request) {
        let mut state = self.state.lock();
        state.requests.push(request);
        let is_complete = state.requests.len() == state.awaited;
        drop(state);
        if is_complete {
            self.arrived.notify_one();
        }
    }

    pub fn len(&self) -> usize {
        self.state.lock().requests.len()
    }

    /// The receiver ends after the requests in the queue.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.arrived.notify_one();
    }

    /// The requests of the next commit: none if none arrives within `idle`. `None` at the end.
    pub fn take(&self, group: ExpectedGroup, idle: Duration) -> Option<Vec<Request>> {
        let mut state = self.state.lock();
        self.wait_for(&mut state, 1, idle);
        if state.requests.is_empty() {
            return (!state.is_closed).then(Vec::new);
        }
        self.wait_for(&mut state, group.requests, group.linger);
        Some(std::mem::take(&mut state.requests))
    }

    fn wait_for(
        &self,
        state: &mut MutexGuard<'_, State<Request>>,
        requests: usize,
        timeout: Duration,
    ) {
        state.awaited = requests;
        let waits =
            |state: &mut State<Request>| state.requests.len() < requests && !state.is_closed;
        self.arrived.wait_while_for(state, waits, timeout);
        state.awaited = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);

    fn patient(requests: usize) -> ExpectedGroup {
        ExpectedGroup {
            requests,
            linger: NEVER,
        }
    }

    #[test]
    fn a_commit_waits_for_its_group_and_a_single_request_for_nobody() {
        let queue = CommitQueue::new();
        queue.push(0);
        assert_eq!(queue.take(patient(1), NEVER), Some(vec![0]));
        std::thread::scope(|scope| {
            let taken = scope.spawn(|| queue.take(patient(3), NEVER));
            queue.push(1);
            while queue.state.lock().awaited != 3 {
                std::thread::yield_now();
            }
            queue.push(2);
            queue.push(3);
            assert_eq!(taken.join().unwrap(), Some(vec![1, 2, 3]));
        });
    }

    #[test]
    fn a_group_that_stays_incomplete_is_committed_after_half_a_flush() {
        let after = |micros| ExpectedGroup::after(5, Duration::from_micros(micros));
        assert_eq!(after(300), ExpectedGroup::default());
        assert_eq!(after(600).linger, Duration::from_micros(300));
        assert_eq!(after(9_000_000).linger, MAX_LINGER);
        let queue = CommitQueue::new();
        assert_eq!(queue.take(after(600), Duration::ZERO), Some(Vec::new()));
        queue.push(1);
        assert_eq!(queue.take(after(600), NEVER), Some(vec![1]));
    }

    #[test]
    fn a_closed_queue_ends_after_its_requests() {
        let queue = CommitQueue::new();
        queue.push(1);
        queue.close();
        assert_eq!(queue.take(patient(2), NEVER), Some(vec![1]));
        assert_eq!(queue.take(patient(2), NEVER), None);
    }
}
