//! Decides whether the known leader is still reported as active. Pure: the caller passes the time.
//!
//! Kafka's leader resigns when no majority fetches from it (check quorum). openraft's leader keeps
//! its role, and the other members keep naming it. The result therefore affects only reports, and
//! no election, proposal or fencing. `timers.rs` feeds it.

use std::time::{Duration, Instant};

use crate::quorum::ELECTION_MS;
use crate::types::NodeId;

/// Twelve of the longest election timeouts are 3 s, as Kafka's 1.5 fetch timeouts are.
const SILENCE_LIMIT: Duration = Duration::from_millis(ELECTION_MS.end).saturating_mul(12);
/// A longer time between two observations is a pause of this process, and no silence of the others.
const MAX_STEP: Duration = Duration::from_millis(ELECTION_MS.end);

/// This member's knowledge of the leader at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leadership {
    pub term: u64,
    pub leader: NodeId,
    /// The age of the last sign that a leader has a majority; `None` if there was none.
    pub since_majority: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct CheckQuorum {
    /// The term and the leader of the last observation, and its time.
    last: Option<((u64, NodeId), Instant)>,
    /// For how long this process has run without a sign of that leader's majority.
    silence: Duration,
}

impl CheckQuorum {
    pub fn observe(&mut self, now: Instant, current: Leadership) {
        let key = (current.term, current.leader);
        let counted = match self.last {
            Some((last, at)) if last == key => {
                let step = now.saturating_duration_since(at).min(MAX_STEP);
                self.silence.saturating_add(step)
            }
            _ => Duration::ZERO,
        };
        self.silence = counted.min(current.since_majority.unwrap_or(Duration::MAX));
        self.last = Some((key, now));
    }

    /// `commit_latency` extends the limit for this member's slow disk or network.
    pub fn has_lost_majority(&self, current: Leadership, commit_latency: Duration) -> bool {
        let limit = SILENCE_LIMIT.saturating_add(commit_latency);
        let key = (current.term, current.leader);
        self.last.is_some_and(|(last, _)| last == key)
            && self.silence > limit
            && current.since_majority.is_none_or(|age| age > limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(100);

    fn leadership(term: u64, since_majority: Option<Duration>) -> Leadership {
        Leadership {
            term,
            leader: NodeId::default(),
            since_majority,
        }
    }

    /// Observes `current` a number of times, `step` apart.
    fn after(times: u32, step: Duration, current: Leadership) -> CheckQuorum {
        let mut check = CheckQuorum::default();
        let began = Instant::now();
        for count in 0..=times {
            check.observe(began + step * count, current);
        }
        check
    }

    #[test]
    fn a_leader_loses_its_majority_after_the_limit_and_the_commit_latency() {
        let silent = leadership(1, None);
        assert!(!after(30, STEP, silent).has_lost_majority(silent, Duration::ZERO));
        let check = after(31, STEP, silent);
        assert!(check.has_lost_majority(silent, Duration::ZERO));
        assert!(!check.has_lost_majority(silent, STEP));
    }

    #[test]
    fn an_acknowledgement_or_an_election_ends_the_loss_at_once() {
        let mut check = after(100, STEP, leadership(1, None));
        assert!(!check.has_lost_majority(leadership(1, Some(STEP)), Duration::ZERO));
        let elected = leadership(2, None);
        assert!(!check.has_lost_majority(elected, Duration::ZERO));
        check.observe(Instant::now() + STEP * 101, elected);
        assert!(!check.has_lost_majority(elected, Duration::ZERO));
    }

    #[test]
    fn a_pause_of_this_process_is_no_loss() {
        let pause = Duration::from_secs(60);
        let resumed = leadership(1, Some(pause));
        assert!(!after(1, pause, resumed).has_lost_majority(resumed, Duration::ZERO));
        let acknowledged = after(100, STEP, leadership(1, Some(STEP)));
        assert!(!acknowledged.has_lost_majority(resumed, Duration::ZERO));
    }
}
