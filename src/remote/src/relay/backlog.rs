//! Finds a client whose records get older and older while it waits for the relay. Pure.
//!
//! A trial is a race of 1.5 s, which a busy broker can lose for the client. A growing queue in the
//! client shows on any broker: its timestamps advance, but more slowly than the clock. A slow replay
//! of old records looks the same, so the rest that follows must confirm the verdict.

/// One step of a backlog's growth. Lingering and the relay's interval stay below it.
const STEP_MS: i64 = 2_000;
const STEPS: u32 = 3;
/// The time for which a client's timestamps are ignored after a rest that has not helped.
const DISTRUST_MS: i64 = 16 * 60_000;

/// The age of a client's records at one time.
#[derive(Clone, Copy)]
pub(super) struct Lag {
    pub wall_ms: i64,
    pub age_ms: i64,
}

impl Lag {
    fn growth_ms(self, since: Self) -> i64 {
        self.age_ms.saturating_sub(since.age_ms)
    }

    /// The share of the offered records that the client has sent.
    fn progress(self, since: Self) -> f64 {
        1.0 - self.growth_ms(since) as f64 / (self.wall_ms - since.wall_ms).max(1) as f64
    }
}

#[derive(Default)]
pub(super) enum Backlog {
    #[default]
    Unknown,
    Watched {
        first: Lag,
        last_step: Lag,
        steps: u32,
    },
    /// A rest began at `last`.
    Found {
        first: Lag,
        last: Lag,
    },
    Ignored {
        since_ms: i64,
    },
}

impl Backlog {
    /// Takes the least age of about a second. Returns whether a rest must begin.
    pub fn observe(&mut self, lag: Lag) -> bool {
        let anew = Self::Watched {
            first: lag,
            last_step: lag,
            steps: 0,
        };
        match *self {
            Self::Ignored { since_ms } if (0..DISTRUST_MS).contains(&(lag.wall_ms - since_ms)) => {}
            Self::Found { first, last } if !has_helped(first, last, lag) => {
                *self = Self::Ignored {
                    since_ms: lag.wall_ms,
                };
            }
            Self::Watched {
                first,
                last_step,
                steps,
            } => {
                let growth_ms = lag.growth_ms(last_step);
                // No queue ages faster than the clock, but late events do.
                let is_jump = growth_ms > lag.wall_ms - last_step.wall_ms + STEP_MS / 2;
                let has_shrunk = growth_ms < -STEP_MS || lag.growth_ms(first) <= 0;
                if is_jump || has_shrunk {
                    *self = anew;
                } else if growth_ms >= STEP_MS && steps + 1 >= STEPS {
                    *self = Self::Found { first, last: lag };
                    return true;
                } else if growth_ms >= STEP_MS {
                    *self = Self::Watched {
                        first,
                        last_step: lag,
                        steps: steps + 1,
                    };
                }
            }
            _ => *self = anew,
        }
        false
    }

    /// The state after any rest. The steps before it say nothing about the time after it.
    pub fn into_rest(self) -> Self {
        match self {
            Self::Watched { .. } => Self::Unknown,
            other => other,
        }
    }
}

/// Whether the client was a tenth faster in its rest than before, or made up half of its deficit.
fn has_helped(first: Lag, last: Lag, after_rest: Lag) -> bool {
    let relayed = last.progress(first).max(0.0);
    after_rest.progress(last) > (relayed * 1.1 + 0.005).min(relayed.midpoint(1.0))
}
