//! Gaps in a follower's log: its leader's log cleaner had removed records before this replica came
//! to them.
//!
//! A replica that was down still has an older value of a key, gets the newest one, and lacks those
//! between: no reader would find such a history elsewhere. So the replica cleans its log before it
//! counts as in sync. A leader takes a follower as caught up when it fetches from the high
//! watermark; this fetch waits for the log cleaner, for [`MAX_WAIT`] at the most, because a second
//! copy is worth more than a history without gaps (ADR 59).

use std::time::{Duration, Instant};

use strandline_types::Offset;
use strandline_types::sync::Mutex;
use strandline_wire::batch::split_batches;

/// After this time a replica gets in sync with its gaps. The log cleaner closes them later.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The gaps of one replica.
#[derive(Debug, Default)]
pub struct Gaps(Mutex<State>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    None,
    Open {
        /// The leader's high watermark, from its last response.
        committed_end: Offset,
        /// When the replica had caught up, and began to wait.
        since: Option<Instant>,
    },
    /// The replica has waited long enough, and is not yet in sync.
    Tolerated,
}

/// Whether the next fetch has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    /// The log cleaner has to close the gaps first.
    ForCleaner,
    /// The cleaner has taken too long.
    TooLong,
}

impl Gaps {
    /// Notes that the log has gaps, or will have them in a moment. Returns whether that is new.
    pub fn open(&self) -> bool {
        let mut state = self.0.lock();
        let is_new = *state == State::None;
        if is_new {
            *state = State::Open {
                committed_end: 0,
                since: None,
            };
        }
        is_new
    }

    pub fn are_open(&self) -> bool {
        matches!(*self.0.lock(), State::Open { .. })
    }

    /// Notes the leader's high watermark.
    pub fn leader_has(&self, high_watermark: Offset) {
        if let State::Open { committed_end, .. } = &mut *self.0.lock() {
            *committed_end = high_watermark;
        }
    }

    /// Decides whether a fetch from `log_end_offset` must wait.
    pub fn wait(
        &self,
        log_end_offset: Offset,
        is_in_sync: impl FnOnce() -> bool,
        now: Instant,
    ) -> Wait {
        let mut state = self.0.lock();
        if *state != State::None && is_in_sync() {
            *state = State::None;
        }
        match &mut *state {
            State::None | State::Tolerated => Wait::No,
            State::Open { committed_end, .. } if log_end_offset < *committed_end => Wait::No,
            State::Open { since, .. } => {
                let since = *since.get_or_insert(now);
                if now.saturating_duration_since(since) < MAX_WAIT {
                    return Wait::ForCleaner;
                }
                *state = State::Tolerated;
                Wait::TooLong
            }
        }
    }

    /// The log cleaner has closed all gaps, or cannot.
    pub fn close(&self) {
        *self.0.lock() = State::None;
    }

    /// The rest of the gaps lies behind a transaction whose end the replica must fetch first.
    pub fn close_after_next_fetch(&self) {
        self.leader_has(Offset::MAX);
    }
}

/// Whether records are missing in what a leader sent from `offset` on.
pub fn has_gaps(records: &[u8], offset: Offset) -> bool {
    let mut next = offset;
    let mut headers = split_batches(records).map_while(Result::ok);
    headers.any(|(_, header)| {
        let is_gap = header.base_offset > next || header.lacks_records();
        next = header.end_offset();
        is_gap
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_with_gaps_waits_when_it_has_caught_up_and_not_for_ever() {
        let (gaps, start) = (Gaps::default(), Instant::now());
        assert_eq!(gaps.wait(5, || false, start), Wait::No);
        assert!(gaps.open() && !gaps.open() && gaps.are_open());
        gaps.leader_has(10);
        assert_eq!(gaps.wait(9, || false, start), Wait::No);
        assert_eq!(gaps.wait(10, || false, start), Wait::ForCleaner);
        // Its leader has cleaned again meanwhile; the deadline stays.
        gaps.leader_has(20);
        assert_eq!(gaps.wait(10, || false, start), Wait::No);
        let late = start + MAX_WAIT;
        assert_eq!(gaps.wait(20, || false, late), Wait::TooLong);
        gaps.open();
        assert_eq!(gaps.wait(20, || false, late), Wait::No);
        // In sync, it begins anew.
        assert_eq!(gaps.wait(20, || true, late), Wait::No);
        assert!(gaps.open());
        assert_eq!(gaps.wait(20, || false, late), Wait::ForCleaner);
        gaps.close_after_next_fetch();
        assert_eq!(gaps.wait(20, || false, late), Wait::No);
        gaps.leader_has(20);
        assert_eq!(gaps.wait(20, || false, late), Wait::ForCleaner);
        gaps.close();
        assert_eq!(gaps.wait(20, || false, late), Wait::No);
        gaps.open();
        assert_eq!(gaps.wait(20, || true, late), Wait::No, "others wait for it");
    }
}
