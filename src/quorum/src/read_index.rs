//! Confirms that this process's image is current, by Raft's read index.
//!
//! The leader confirms its own leadership with a majority and returns its commit index. When this
//! process has applied that index, its image has every change that was committed before it asked.
//! One task asks, on demand, so any number of callers cost one request at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

use crate::node::Node;
use crate::rpc::{Request, Response};

/// An attempt may take this long, plus two commits.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// A caller that uses an older confirmation starts the next one, so steady callers never wait.
const RENEW_AFTER: Duration = Duration::from_millis(250);
/// After a failed attempt.
const BACKOFF: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Default)]
struct Attempts {
    /// When the last successful attempt began, and its index.
    confirmed: Option<(Instant, u64)>,
    /// When the last attempt ended, if it failed.
    failed_at: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct ReadIndexes {
    attempts: watch::Sender<Attempts>,
    wanted: Notify,
}

impl ReadIndexes {
    /// An applied index that covers every change committed before `since`. `None` if no leader with
    /// a majority has responded. Cancel safe.
    pub async fn confirm(&self, since: Instant) -> Option<u64> {
        let mut changes = None;
        loop {
            let attempts = *self.attempts.borrow();
            let confirmed = attempts.confirmed.filter(|(began, _)| *began >= since);
            if confirmed.is_none_or(|(began, _)| began.elapsed() > RENEW_AFTER) {
                self.wanted.notify_one();
            }
            if confirmed.is_some() || attempts.failed_at.is_some_and(|at| at >= since) {
                return confirmed.map(|(_, index)| index);
            }
            // Subscribing is left out of the fast path, so the state is read once more after it.
            match &mut changes {
                None => changes = Some(self.attempts.subscribe()),
                Some(changes) => changes.changed().await.ok()?,
            }
        }
    }

    /// A controller fences a broker at once when its connection closes.
    pub fn invalidate(&self) {
        self.attempts.send_modify(|a| a.confirmed = None);
    }
}

impl Node {
    /// Requests a read index whenever a caller needs one, until the member stops.
    pub async fn run_read_indexes(self: Arc<Self>) {
        let ReadIndexes { attempts, wanted } = &self.read_indexes;
        while let Some(()) = self.stop.run_until_cancelled(wanted.notified()).await {
            let began = Instant::now();
            let limit = ATTEMPT_TIMEOUT.saturating_add(self.commit_latency().saturating_mul(2));
            let attempt = tokio::time::timeout(limit, self.apply_read_index(limit)).await;
            if let Ok(Some(index)) = attempt {
                attempts.send_replace(Attempts {
                    confirmed: Some((began, index)),
                    failed_at: None,
                });
            } else {
                attempts.send_modify(|a| a.failed_at = Some(Instant::now()));
                tokio::time::sleep(BACKOFF).await;
            }
        }
    }

    /// Responds to another member.
    pub async fn handle_read_index(&self) -> Response {
        if !self.leads() {
            return Response::ReadIndex(None);
        }
        Response::ReadIndex(self.read_indexes.confirm(Instant::now()).await)
    }

    async fn apply_read_index(&self, limit: Duration) -> Option<u64> {
        let leader = self.raft.metrics().borrow().current_leader?;
        let index = if leader == self.id {
            let (known, _) = self.raft.get_read_log_id().await.ok()?;
            known.max(self.recovered_end)?.index
        } else {
            let connection = self.peers.connection_to(leader)?;
            match connection.call(Request::ReadIndex, limit).await {
                Ok(Response::ReadIndex(index)) => index?,
                // A leader of an older release refuses the request.
                _ => return None,
            }
        };
        let mut images = self.image.clone();
        let applied = images.wait_for(|image| image.applied_index >= index).await;
        applied.is_ok().then_some(index)
    }
}
