//! Decides whether this voter may start an election. Pure: every method takes the time.
//!
//! openraft's election timer is short and fixed, and it keeps running while this member flushes or
//! waits for a response. The gate suspends elections while a slow disk or network explains the
//! silence. On fast ones the gate opens before the timer expires, so it delays no failover.
//!
//! The gate affects only liveness: Raft is safe whenever elections start. `timers.rs` applies it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::runtime::RPC_TIMEOUT;
use crate::types::NodeId;

/// No election starts for this long, plus two round trips, after a request of the leader.
/// Shorter than openraft's own timer.
pub(crate) const QUIET: Duration = Duration::from_millis(250);
/// How long a voter with a longer log gets to win, which may take two elections.
const LONGER_LOG: Duration = RPC_TIMEOUT.saturating_mul(2);

/// The writes of the Raft log and the vote. openraft handles no message while it waits for one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskActivity {
    /// When the write in flight began.
    pub writing_since: Option<Instant>,
    /// When the last write ended.
    pub finished_at: Option<Instant>,
    /// How long the last write took.
    pub latency: Duration,
}

/// The state of this member's disk and connections at one check of the gate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub disk: DiskActivity,
    /// The slowest round trip to a controller.
    pub round_trip: Duration,
    /// Without connections to a majority, an election only raises the term. The higher term later
    /// deposes a healthy leader.
    pub reaches_majority: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ElectionGate {
    /// Appends and snapshot chunks that have arrived and have no response yet.
    leader_requests: usize,
    /// When the leader's last request arrived, or this member was last unable to receive one.
    quiet_since: Option<Instant>,
    checked_at: Option<Instant>,
    /// Voters whose next step decides the current election, each with the end of the wait.
    awaited: BTreeMap<NodeId, Instant>,
}

impl ElectionGate {
    pub fn leader_request_arrived(&mut self) {
        self.leader_requests = self.leader_requests.saturating_add(1);
    }

    /// Pairs with [`Self::leader_request_arrived`], whatever the outcome of the request.
    pub fn leader_request_ended(&mut self) {
        self.leader_requests = self.leader_requests.saturating_sub(1);
    }

    /// This member has accepted a request of a leader, so the election is over.
    pub fn leader_accepted(&mut self, now: Instant) {
        self.quiet_since = Some(now);
        self.awaited.clear();
    }

    /// The candidate must flush its victory before it sends an append.
    pub fn vote_granted(&mut self, candidate: NodeId, now: Instant) {
        self.awaited.clear();
        self.wait_for(candidate, now, RPC_TIMEOUT);
    }

    /// The voter must flush its vote before it responds.
    pub fn vote_requested(&mut self, voter: NodeId, now: Instant) {
        self.wait_for(voter, now, RPC_TIMEOUT);
    }

    pub fn vote_response_received(&mut self, voter: NodeId) {
        self.awaited.remove(&voter);
    }

    /// This member cannot get that voter's vote, and each further attempt would abort that voter's
    /// own election.
    pub fn longer_log_seen(&mut self, voter: NodeId, now: Instant) {
        self.wait_for(voter, now, LONGER_LOG);
    }

    /// Whether an election may start. The caller checks much more often than [`QUIET`].
    pub fn is_open(
        &mut self,
        now: Instant,
        conditions: Conditions,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> bool {
        let age = |moment| now.saturating_duration_since(moment);
        // After a pause of this process, the leader's heartbeats may wait unread in a socket.
        let was_paused = self.checked_at.replace(now).is_some_and(|t| age(t) > QUIET);
        if was_paused || !conditions.reaches_majority {
            self.quiet_since = Some(now);
        }
        self.awaited.retain(|_, until| now < *until);
        let is_within = |since: Option<Instant>, limit: Duration| {
            let limit = limit.saturating_add(conditions.round_trip.saturating_mul(2));
            since.is_some_and(|since| age(since) < limit)
        };
        let disk = conditions.disk;
        let is_closed = self.leader_requests > 0
            || disk.writing_since.is_some()
            || is_within(disk.finished_at, disk.latency.min(QUIET))
            || is_within(self.quiet_since, QUIET)
            || self.awaited.keys().copied().any(is_alive);
        !is_closed
    }

    fn wait_for(&mut self, voter: NodeId, now: Instant, limit: Duration) {
        let until = now.checked_add(limit).unwrap_or(now);
        self.awaited.insert(voter, until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Conditions = Conditions {
        disk: DiskActivity {
            writing_since: None,
            finished_at: None,
            latency: Duration::ZERO,
        },
        round_trip: Duration::ZERO,
        reaches_majority: true,
    };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Milliseconds until the gate opens, if it does within a minute. Only voter 2 is alive.
    fn opens_after(gate: &mut ElectionGate, start: Instant, conditions: Conditions) -> Option<u64> {
        let mut checks = (0..60_000).step_by(10);
        checks.find(|t| gate.is_open(start + ms(*t), conditions, |id| id == 2))
    }

    #[test]
    fn the_silence_of_a_leader_is_measured_in_round_trips_too() {
        for (round_trip, expected) in [(0, 250), (200, 650)] {
            let (mut gate, now) = (ElectionGate::default(), Instant::now());
            gate.leader_accepted(now);
            let conditions = Conditions {
                round_trip: ms(round_trip),
                ..FAST
            };
            assert_eq!(opens_after(&mut gate, now, conditions), Some(expected));
        }
    }

    #[test]
    fn no_election_starts_during_or_right_after_a_slow_write() {
        let now = Instant::now();
        let mut conditions = FAST;
        let opens = |conditions| opens_after(&mut ElectionGate::default(), now, conditions);
        assert_eq!(opens(conditions), Some(0));
        conditions.disk.finished_at = Some(now);
        conditions.disk.latency = ms(500);
        assert_eq!(opens(conditions), Some(250));
        conditions.disk.writing_since = Some(now);
        assert_eq!(opens(conditions), None);

        let mut gate = ElectionGate::default();
        gate.leader_request_arrived();
        assert!(!gate.is_open(now, FAST, |_| true));
        gate.leader_request_ended();
        assert!(gate.is_open(now, FAST, |_| true));
    }

    #[test]
    fn only_a_live_voter_is_awaited_and_only_for_a_limited_time() {
        type Event = fn(&mut ElectionGate, NodeId, Instant);
        let events: [(Event, u64); 3] = [
            (ElectionGate::vote_requested, 5000),
            (ElectionGate::vote_granted, 5000),
            (ElectionGate::longer_log_seen, 10_000),
        ];
        for (event, limit) in events {
            let now = Instant::now();
            let after = |voter| {
                let mut gate = ElectionGate::default();
                event(&mut gate, voter, now);
                gate
            };
            assert_eq!(opens_after(&mut after(2), now, FAST), Some(limit));
            assert_eq!(opens_after(&mut after(3), now, FAST), Some(0));
            let mut gate = after(2);
            gate.leader_accepted(now);
            assert_eq!(opens_after(&mut gate, now, FAST), Some(250));
        }
    }

    #[test]
    fn a_member_that_was_paused_or_isolated_listens_for_a_leader_first() {
        let (mut gate, now) = (ElectionGate::default(), Instant::now());
        assert!(gate.is_open(now, FAST, |_| true));
        assert_eq!(opens_after(&mut gate, now + ms(3000), FAST), Some(250));

        let mut gate = ElectionGate::default();
        let isolated = Conditions {
            reaches_majority: false,
            ..FAST
        };
        assert_eq!(opens_after(&mut gate, now, isolated), None);
        assert_eq!(opens_after(&mut gate, now + ms(60_000), FAST), Some(240));
    }
}
