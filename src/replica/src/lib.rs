//! The replicas of this broker: their logs, and the tasks that replicate, clean and expire them.
//!
//! [`partition`] owns the logs. [`ReplicaFetchers`] follow leaders, `alter_partition` and
//! `log_dir_monitor` report to the controller, and [`LeadershipCheck`] confirms that a leader has
//! not been replaced. Requests to other brokers go through [`BrokerConnections`].
//!
//! This crate is internal to the server. Programs use what `strandline-broker` exports.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod alter_partition;
mod broker_identity;
pub mod cleaner;
mod connections;
mod fetcher;
mod leadership_check;
mod log_dir_monitor;
pub mod partition;
pub mod peer;
pub mod relayed;
mod released;
mod remote_log;
pub mod retention;
mod shared_rounds;
pub mod timers;

use std::time::Duration;

pub use alter_partition::forward_isr_requests;
#[doc(hidden)]
pub use broker_identity::is_identity_check;
pub use broker_identity::with_node_id;
pub use connections::BrokerConnections;
#[doc(hidden)]
pub use fetcher::KnownProducers;
pub use fetcher::{FetcherParts, ReplicaFetchers};
pub use leadership_check::{Freshness, LeaderClaim, LeadershipCheck};
#[doc(hidden)]
pub use log_dir_monitor::{LogDirMonitor, SlowReplicas};
pub use released::monitor_log_dirs;
#[doc(hidden)]
pub use remote_log::Skipped;
pub use remote_log::{RemoteState, RemoteStateError, RemoteStates, last_copied_offset, local_log};

use strandline_node::Node;

use self::partition::PartitionManager;

/// A disk that hangs holds up the response to a committed change no longer than this.
const APPLY_TIMEOUT: Duration = Duration::from_secs(25);

/// Waits until the partitions reflect everything that was committed before the call; `false` if
/// [`APPLY_TIMEOUT`] has passed first.
pub async fn wait_until_current(node: &Node, partitions: &PartitionManager) -> bool {
    let index = node.quorum.image().applied_index;
    let applied = partitions.wait_until_applied(index);
    let is_applied = tokio::time::timeout(APPLY_TIMEOUT, applied).await.is_ok();
    if !is_applied {
        tracing::warn!(index, limit = ?APPLY_TIMEOUT, "this node has not applied a committed change yet");
    }
    is_applied
}
