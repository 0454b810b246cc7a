//! The kinds of callers, and the one table of their deadlines, back-offs and hedges (ADR 88).

use std::time::Duration;

use crate::store::timeouts::{limit_of, transfer_time};

/// The work that a request to a store belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum Caller {
    /// Fetches, and the read-ahead for them.
    Consumer,
    /// Searches by timestamp.
    Seek,
    /// A new replica that starts behind the remote segments.
    Bootstrap,
    Upload,
    Relay,
    /// All work that names no caller.
    Background,
    /// Such work while it reads through the cache, and so holds permits that consumers need.
    Maintenance,
    /// A command that a person or a script waits for.
    Operator,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// No attempt begins later. The time to send the request's body is added.
    pub deadline: Duration,
    pub retries: u32,
    /// The pause before the first retry, which doubles up to `longest_pause`.
    pub first_pause: Duration,
    pub longest_pause: Duration,
    pub patience: Patience,
    pub hedging: Option<Hedging>,
}

/// The behaviour of a request while its store backs off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    /// Fails at once. These callers hold permits and memory that the readers of other objects need.
    FailsFast,
    /// Waits for a turn until the deadline.
    Waits,
    /// Also retries a throttled request until the deadline.
    OutlastsThrottling,
}

/// The rule for sending a slow request a second time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hedging {
    /// A request is slow after this multiple of the median latency, and after `min_delay`.
    pub slow_factor: u32,
    pub min_delay: Duration,
    /// So many responses pay for one hedge.
    pub responses_per_hedge: u32,
    /// The hedges that need no earlier response.
    pub initial_hedges: u32,
}

pub(super) const READ_HEDGING: Hedging = Hedging {
    slow_factor: 3,
    min_delay: Duration::from_millis(150),
    responses_per_hedge: 25,
    initial_hedges: 0,
};

/// Producers wait for a relay request, and one slow request delays all of them.
pub(super) const RELAY_HEDGING: Hedging = Hedging {
    slow_factor: 2,
    min_delay: Duration::from_millis(100),
    responses_per_hedge: 10,
    initial_hedges: 20,
};

/// Lets the last attempt report its own error before [`Caller::limit_of`] ends the call.
const SLACK: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CALLER: Caller;
}

impl Caller {
    #[expect(clippy::match_same_arms, reason = "each caller has its own row")]
    pub(super) fn rules(self) -> Rules {
        use Patience::{FailsFast, OutlastsThrottling, Waits};
        #[rustfmt::skip]
        let (deadline_s, retries, first_pause_ms, longest_pause_ms, patience, hedging) = match self {
            Self::Consumer    => (10, 3, 100,  400, FailsFast,          Some(READ_HEDGING)),
            Self::Seek        => (10, 3, 100,  400, FailsFast,          Some(READ_HEDGING)),
            Self::Bootstrap   => (10, 3, 100, 1000, OutlastsThrottling, None),
            Self::Upload      => (10, 6, 100, 2000, Waits,              None),
            Self::Relay       => ( 6, 2,  25,   50, FailsFast,          Some(RELAY_HEDGING)),
            Self::Background  => (10, 3, 100,  400, Waits,              None),
            Self::Maintenance => (10, 3, 100,  400, FailsFast,          Some(READ_HEDGING)),
            Self::Operator    => (30, 6, 100, 1000, OutlastsThrottling, None),
        };
        Rules {
            deadline: Duration::from_secs(deadline_s),
            retries,
            first_pause: Duration::from_millis(first_pause_ms),
            longest_pause: Duration::from_millis(longest_pause_ms),
            patience,
            hedging,
        }
    }

    /// Applies this caller's rules to the requests that `work` sends. A spawned task does not
    /// inherit the caller.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }

    /// The caller of the innermost [`Self::scope`].
    pub fn current() -> Option<Self> {
        CALLER.try_with(|caller| *caller).ok()
    }

    pub(crate) fn in_effect() -> Self {
        Self::current().unwrap_or(Self::Background)
    }

    /// A Kafka client waits for this caller's requests.
    pub(super) fn serves_client(self) -> bool {
        matches!(self, Self::Consumer | Self::Seek | Self::Relay)
    }

    /// No attempt of a request begins after this time.
    pub fn deadline(self) -> Duration {
        self.rules().deadline
    }

    /// The pause before a failed read is reported to a client that would repeat it at once.
    pub fn pause(self) -> Duration {
        self.rules().first_pause
    }

    /// The limit of a whole call that moves `bytes`, with its last attempt. Only a stalled
    /// response body, or a directory that hangs, reaches this limit.
    pub(crate) fn limit_of(self, bytes: u64) -> Duration {
        self.deadline() + transfer_time(bytes) + limit_of(bytes) + SLACK
    }
}

impl Rules {
    /// The longest pause after so many retries. The client takes a half to the whole of it.
    pub fn pause_after(&self, retries: u32) -> Duration {
        let doubled = self
            .first_pause
            .saturating_mul(2_u32.saturating_pow(retries));
        doubled.min(self.longest_pause)
    }
}
