//! Waiting for a condition, never for a time.

use std::time::{Duration, Instant};

/// How long anything in a test may take before it counts as never.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it gives a value. The error names `what`.
pub async fn within<T>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, String> {
    let began = tokio::time::Instant::now();
    loop {
        match attempt().await {
            Some(value) => return Ok(value),
            None if began.elapsed() > limit => return Err(format!("not within {limit:?}: {what}")),
            None => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// As [`within`], without a runtime.
pub fn within_blocking<T>(
    limit: Duration,
    what: &str,
    mut attempt: impl FnMut() -> Option<T>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match attempt() {
            Some(value) => return Ok(value),
            None if began.elapsed() > limit => return Err(format!("not within {limit:?}: {what}")),
            None => std::thread::sleep(
                (began.elapsed() / 10).clamp(Duration::from_millis(2), Duration::from_millis(50)),
            ),
        }
    }
}

/// Panics unless `attempt` gives a value within [`PATIENCE`].
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut attempt: impl FnMut() -> F,
) -> T {
    within(PATIENCE, what, async || attempt().await)
        .await
        .unwrap()
}

pub fn eventually_blocking<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    within_blocking(PATIENCE, what, attempt).unwrap()
}
