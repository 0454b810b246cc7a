//! Decides whether the active controller fences or unfences a broker. Pure.
//!
//! A broker whose connection closes is down. A broker without heartbeats may be paused, partitioned
//! or only slow, and is fenced after the silence timeout. If a follower's fetch from that broker is
//! also overdue, five eighths of the timeout suffice, which is still longer than a pause of one
//! second. The controller counts that silence only from its own last delay, and only while it gets
//! another broker's heartbeats. The session timeout applies in any case.
//!
//! Fencing too early costs a change of leaders but never a record, because the leader epoch fences
//! the old leader.

use std::time::Duration;

/// A live process may reconnect within this time.
pub(super) const RECONNECT_GRACE: Duration = Duration::from_millis(50);
/// After a pause of this process, brokers have this long to reconnect.
pub(super) const RECONNECT_GRACE_AFTER_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FencingDecision {
    Fence,
    Unfence,
    Keep,
}

/// The liveness of a registered process, as this controller sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokerLiveness {
    pub silence: Duration,
    /// The time since the process's last connection closed.
    pub disconnected: Option<Duration>,
    /// The process sends several heartbeats a second; `false` before its first.
    pub sends_heartbeats: bool,
    /// A live follower reports that the broker's response to its fetch is overdue.
    pub is_suspected: bool,
    /// The process has applied the metadata up to its registration.
    pub has_caught_up: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// `broker.session.timeout.ms`
    pub session: Duration,
    /// `strandline.broker.silence.timeout.ms`; `None` if only the session timeout applies.
    pub silence: Option<Duration>,
}

/// The controller's own state, which decides whether a missing heartbeat is the broker's fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct DetectorState {
    /// The time since this controller became active.
    pub active_for: Duration,
    /// The time since this process was paused for a second or longer.
    pub since_pause: Duration,
    /// The time since this process was delayed by a few hundred milliseconds.
    pub since_delay: Duration,
    /// A heartbeat of another broker has just arrived.
    pub has_other_heartbeats: bool,
}

/// `liveness` is `None` if the registered process has not connected to this controller.
pub(super) fn decide_fencing(
    is_fenced: bool,
    liveness: Option<BrokerLiveness>,
    timeouts: Timeouts,
    detector: DetectorState,
) -> FencingDecision {
    let Some(liveness) = liveness else {
        // Brokers that have not connected to a new controller yet get the time to do so.
        let absent =
            detector.active_for > timeouts.session && detector.since_pause > timeouts.session;
        return if absent && !is_fenced {
            FencingDecision::Fence
        } else {
            FencingDecision::Keep
        };
    };
    if is_fenced {
        let limit = silence_timeout(liveness, timeouts).map_or(timeouts.session, |limit| limit / 2);
        let is_healthy =
            liveness.disconnected.is_none() && liveness.silence <= limit && liveness.has_caught_up;
        return if is_healthy {
            FencingDecision::Unfence
        } else {
            FencingDecision::Keep
        };
    }
    let silent = liveness.silence.min(detector.since_pause) > timeouts.session;
    let disconnected = liveness
        .disconnected
        .filter(|_| detector.since_pause > RECONNECT_GRACE_AFTER_PAUSE);
    let disconnected = disconnected.is_some_and(|disconnected| disconnected > RECONNECT_GRACE);
    if disconnected || silent || exceeds_silence_timeout(liveness, timeouts, detector) {
        FencingDecision::Fence
    } else {
        FencingDecision::Keep
    }
}

/// The silence timeout, if it applies to the broker.
fn silence_timeout(liveness: BrokerLiveness, timeouts: Timeouts) -> Option<Duration> {
    timeouts.silence.filter(|_| liveness.sends_heartbeats)
}

/// The shorter timeout for a broker that a follower suspects too.
fn suspected_timeout(limit: Duration) -> Duration {
    limit.saturating_mul(5) / 8
}

fn exceeds_silence_timeout(
    liveness: BrokerLiveness,
    timeouts: Timeouts,
    detector: DetectorState,
) -> bool {
    let Some(limit) = silence_timeout(liveness, timeouts).filter(|_| detector.has_other_heartbeats)
    else {
        return false;
    };
    let silence = liveness.silence.min(detector.since_delay);
    silence > limit || (liveness.is_suspected && silence > suspected_timeout(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: Duration = Duration::from_secs(9);
    const SILENCE: Duration = Duration::from_secs(2);
    const TIMEOUTS: Timeouts = Timeouts {
        session: SESSION,
        silence: Some(SILENCE),
    };
    const HEALTHY: BrokerLiveness = BrokerLiveness {
        silence: Duration::ZERO,
        disconnected: None,
        sends_heartbeats: true,
        is_suspected: false,
        has_caught_up: true,
    };
    const STEADY: DetectorState = DetectorState {
        active_for: Duration::from_secs(100),
        since_pause: Duration::from_secs(100),
        since_delay: Duration::from_secs(100),
        has_other_heartbeats: true,
    };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn silent(for_ms: u64) -> BrokerLiveness {
        BrokerLiveness {
            silence: ms(for_ms),
            ..HEALTHY
        }
    }

    fn suspected(for_ms: u64) -> BrokerLiveness {
        BrokerLiveness {
            is_suspected: true,
            ..silent(for_ms)
        }
    }

    fn disconnected(for_ms: u64) -> BrokerLiveness {
        BrokerLiveness {
            disconnected: Some(ms(for_ms)),
            ..HEALTHY
        }
    }

    #[test]
    fn a_broker_is_fenced_when_it_disconnects_or_its_heartbeats_time_out() {
        let without_heartbeats = |liveness: BrokerLiveness| BrokerLiveness {
            sends_heartbeats: false,
            ..liveness
        };
        for (liveness, expected) in [
            (HEALTHY, FencingDecision::Keep),
            (disconnected(10), FencingDecision::Keep),
            (disconnected(100), FencingDecision::Fence),
            (silent(1100), FencingDecision::Keep),
            (silent(1900), FencingDecision::Keep),
            (silent(2100), FencingDecision::Fence),
            // A follower's suspicion alone fences nobody.
            (suspected(0), FencingDecision::Keep),
            (suspected(1200), FencingDecision::Keep),
            (suspected(1300), FencingDecision::Fence),
            // A process without a first heartbeat has the whole session timeout.
            (without_heartbeats(suspected(5000)), FencingDecision::Keep),
            (without_heartbeats(silent(9100)), FencingDecision::Fence),
        ] {
            assert_eq!(
                decide_fencing(false, Some(liveness), TIMEOUTS, STEADY),
                expected,
                "{liveness:?}"
            );
        }
    }

    #[test]
    fn a_delayed_or_isolated_controller_waits_for_the_session_timeout() {
        let late = |after_ms| DetectorState {
            since_delay: ms(after_ms),
            ..STEADY
        };
        let isolated = DetectorState {
            has_other_heartbeats: false,
            ..STEADY
        };
        for (liveness, detector, expected) in [
            (silent(8000), late(1900), FencingDecision::Keep),
            (silent(8000), late(2100), FencingDecision::Fence),
            (suspected(8000), late(1200), FencingDecision::Keep),
            (suspected(8000), late(1300), FencingDecision::Fence),
            (suspected(8000), isolated, FencingDecision::Keep),
            // The session timeout still applies.
            (silent(9100), isolated, FencingDecision::Fence),
            (silent(9100), late(10), FencingDecision::Fence),
        ] {
            assert_eq!(
                decide_fencing(false, Some(liveness), TIMEOUTS, detector),
                expected,
                "{liveness:?}, {detector:?}"
            );
        }
        let off = Timeouts {
            silence: None,
            ..TIMEOUTS
        };
        assert_eq!(
            decide_fencing(false, Some(suspected(8000)), off, STEADY),
            FencingDecision::Keep
        );
    }

    #[test]
    fn a_paused_controller_waits_for_heartbeats_before_it_fences_brokers() {
        let resumed = |since_ms| DetectorState {
            since_pause: ms(since_ms),
            since_delay: ms(since_ms),
            ..STEADY
        };
        for (liveness, detector, expected) in [
            (silent(20_000), resumed(1000), FencingDecision::Keep),
            (silent(20_000), resumed(9100), FencingDecision::Fence),
            (disconnected(100), resumed(100), FencingDecision::Keep),
            (disconnected(100), resumed(600), FencingDecision::Fence),
        ] {
            assert_eq!(
                decide_fencing(false, Some(liveness), TIMEOUTS, detector),
                expected,
                "{liveness:?}, {detector:?}"
            );
        }
    }

    #[test]
    fn a_new_controller_waits_a_session_for_brokers_that_have_not_connected() {
        let since = |active_ms| DetectorState {
            active_for: ms(active_ms),
            ..STEADY
        };
        assert_eq!(
            decide_fencing(false, None, TIMEOUTS, since(4500)),
            FencingDecision::Keep
        );
        assert_eq!(
            decide_fencing(false, None, TIMEOUTS, since(9100)),
            FencingDecision::Fence
        );
        assert_eq!(
            decide_fencing(true, None, TIMEOUTS, since(9100)),
            FencingDecision::Keep
        );
    }

    #[test]
    fn a_broker_is_unfenced_when_it_sends_heartbeats_and_has_caught_up() {
        let behind = BrokerLiveness {
            has_caught_up: false,
            ..HEALTHY
        };
        for (liveness, expected) in [
            (HEALTHY, FencingDecision::Unfence),
            (behind, FencingDecision::Keep),
            (disconnected(10), FencingDecision::Keep),
            (silent(1100), FencingDecision::Keep),
        ] {
            assert_eq!(
                decide_fencing(true, Some(liveness), TIMEOUTS, STEADY),
                expected,
                "{liveness:?}"
            );
        }
        // A controller's own pause does not make a silent broker healthy.
        let resumed = DetectorState {
            since_pause: Duration::ZERO,
            since_delay: Duration::ZERO,
            ..STEADY
        };
        assert_eq!(
            decide_fencing(true, Some(silent(5000)), TIMEOUTS, resumed),
            FencingDecision::Keep
        );
    }
}
