//! Tracks whether the controllers reject this process. A controller rejects a process whose
//! `node.id` another live process has, and one whose release does not support the cluster's feature
//! levels.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// How long a rejected process retries. Its predecessor may have crashed without closing its
/// connections, and counts as live for a while.
const RETRY_TIMEOUT: Duration = Duration::from_secs(6);

/// The time of the first rejection since a controller last admitted this process, and the last
/// reason.
pub(crate) struct Rejections(watch::Sender<Option<(Instant, String)>>);

impl Rejections {
    pub fn new() -> Self {
        Self(watch::channel(None).0)
    }

    pub fn admitted(&self) {
        self.0
            .send_if_modified(|rejection| rejection.take().is_some());
    }

    pub fn refused(&self, reason: String) {
        self.0.send_if_modified(|rejection| {
            let first = rejection.is_none();
            if first {
                tracing::warn!(%reason, limit = ?RETRY_TIMEOUT, "a controller rejects this process, which retries for a while");
            }
            let since = rejection.as_ref().map_or_else(Instant::now, |(since, _)| *since);
            *rejection = Some((since, reason));
            first
        });
    }

    /// Returns the reason when controllers have refused this process for too long.
    pub async fn exhausted(&self) -> String {
        let mut rejections = self.0.subscribe();
        loop {
            let rejection = rejections.borrow_and_update().clone();
            let expired = async {
                match &rejection {
                    Some((since, _)) => tokio::time::sleep_until(*since + RETRY_TIMEOUT).await,
                    None => std::future::pending().await,
                }
            };
            let changed = tokio::select! {
                () = expired => false,
                changed = rejections.changed() => changed.is_ok(),
            };
            if let (false, Some((_, reason))) = (changed, rejection) {
                return reason;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_gives_up_when_it_is_refused_for_too_long_without_a_break() {
        let rejections = Rejections::new();
        let began = Instant::now();
        let connecting = async {
            for number in 0..100 {
                rejections.refused(format!("rejection {number}"));
                if number == 20 {
                    rejections.admitted();
                }
                tokio::time::sleep(RETRY_TIMEOUT / 30).await;
            }
            std::future::pending::<()>().await;
        };
        let reason = tokio::select! {
            reason = rejections.exhausted() => reason,
            () = connecting => unreachable!("connects forever"),
        };
        assert!(reason.starts_with("rejection"));
        let took = began.elapsed();
        assert!(took > RETRY_TIMEOUT && took < RETRY_TIMEOUT * 2, "{took:?}");
    }
}
