//! The limits of the quorum's messages and of its log, in bytes.

use strandline_metadata::controller::Refusal;

use crate::node::Node;
use crate::rpc::SubmitFailure;

/// Every release closes a connection at a larger frame.
pub(crate) const MAX_FRAME_BYTES: usize = 64 << 20;
/// An entry must fit into one frame.
pub(crate) const MAX_ENTRY_BYTES: usize = 63 << 20;
/// The size of a chunk of a snapshot, and of an append with more than one entry.
pub(crate) const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// The log is also in memory. Above this size, a snapshot replaces all but its end.
pub(crate) const MAX_LOG_BYTES: u64 = 64 << 20;
const KEPT_LOG_BYTES: u64 = 8 << 20;

pub(crate) fn too_large() -> SubmitFailure {
    SubmitFailure::Refused(Refusal::InvalidRequest(format!(
        "The change needs more than {} MiB of metadata at once; make it in smaller steps.",
        MAX_ENTRY_BYTES >> 20
    )))
}

impl Node {
    /// Takes the next step towards a log within its limit. openraft counts only entries, and
    /// ignores a request for work that is in progress.
    pub(crate) async fn limit_log(&self) {
        let Some(index) = self.log.excess(MAX_LOG_BYTES, KEPT_LOG_BYTES) else {
            return;
        };
        let metrics = self.raft.metrics().borrow().clone();
        // An error means that Raft has stopped.
        if metrics.snapshot > metrics.purged {
            let _ = self.raft.trigger().purge_log(index).await;
        } else if metrics.last_applied.is_some_and(|last| last.index >= index) {
            let _ = self.raft.trigger().snapshot().await;
        }
    }
}
