//! How long one attempt of a request may take. Read next: `policy`, which repeats attempts.

use std::time::Duration;

use object_store::{BackoffConfig, ClientOptions, RetryConfig};

use super::certificates;
use crate::bundle::BUNDLE_BYTES;

/// A call that moves bytes has this long, and a second for each [`SLOWEST_BYTES_PER_SECOND`] on top. A slower
/// call does not move.
const CALL: Duration = Duration::from_secs(6);
/// An upload below this rate counts as stuck: at 512 KiB/s a part of 24 MiB takes 48 s.
const SLOWEST_BYTES_PER_SECOND: u64 = 512 << 10;

/// A request without a response for this long, beside its [`transfer_time`], counts as hung.
pub(super) const SILENCE: Duration = Duration::from_secs(3);

/// A read counts as hung once for each such time without a byte. Two of them end before the second
/// [`CALL`] does, so a response body that stalls is reported before it fails.
pub(super) const STALL: Duration = Duration::from_secs(5);

/// The deadline for completing a multipart upload. S3 and Cloud Storage document "several minutes".
pub(crate) const COMPLETION: Duration = Duration::from_secs(15 * 60);
/// A completion is sent again after this long without a byte from the store.
pub(super) const COMPLETION_SILENCE: Duration = Duration::from_secs(30);

/// The deadline for one page of a listing, or for the deletion of many objects. Azure allows itself
/// 30 s for a request; S3 and Cloud Storage document no limit.
pub(crate) const MANY_KEYS: Duration = Duration::from_secs(35);

/// `object_store` continues a response body that breaks off, this many times. Other failures reach
/// it only from a token service, or as an error in a response with status 200 or 501.
const RESUMPTIONS: usize = 3;

pub(super) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes.saturating_mul(1000) / SLOWEST_BYTES_PER_SECOND)
}

/// The limit of one attempt that carries `bytes`.
pub(super) fn limit_of(bytes: u64) -> Duration {
    CALL + transfer_time(bytes)
}

/// The limits of one HTTP client.
pub(super) struct Timeouts {
    /// Includes the body of the response.
    request: Duration,
    resume_for: Duration,
}

impl Timeouts {
    /// Of uploads. An attempt has the time of the largest part.
    pub(super) fn uploads() -> Self {
        Self {
            request: limit_of(BUNDLE_BYTES),
            resume_for: Duration::from_secs(60),
        }
    }

    /// For reads, where a consumer waits, and for requests without a body. A download that this
    /// timeout interrupts resumes at the next byte.
    pub(super) fn reads() -> Self {
        Self {
            request: CALL,
            resume_for: Duration::from_secs(10),
        }
    }

    /// Of the requests that Strandline sends itself.
    pub(super) fn direct() -> Self {
        Self {
            request: Duration::from_secs(10),
            resume_for: Duration::ZERO,
        }
    }

    pub(super) fn retry(&self) -> RetryConfig {
        RetryConfig {
            backoff: BackoffConfig {
                init_backoff: Duration::from_millis(100),
                max_backoff: Duration::from_secs(5),
                base: 2.0,
            },
            max_retries: RESUMPTIONS,
            retry_timeout: self.resume_for,
        }
    }

    pub(super) fn client(&self, allow_http: bool) -> ClientOptions {
        ClientOptions::new()
            .with_timeout(self.request)
            .with_connect_timeout(Duration::from_secs(5))
            .with_allow_http(allow_http)
            .with_no_system_certificates(!certificates::are_installed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_has_time_in_proportion_to_its_bytes() {
        for (bytes, seconds) in [(0, 6), (1 << 20, 8), (24 << 20, 54)] {
            assert_eq!(limit_of(bytes).as_secs(), seconds);
        }
        assert!(limit_of(u64::MAX) > CALL, "no overflow");
    }
}
