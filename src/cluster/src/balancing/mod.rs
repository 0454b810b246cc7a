//! Decommissions brokers and balances the cluster (ADR 70), and reports the cluster's status. The
//! planner and the decisions are in `strandline_metadata`.
//!
//! | module | job |
//! |---|---|
//! | `driver` | the first active broker's task, which starts moves and finishes the operations |
//! | `schedule` | decides which moves of a plan start or end now |
//! | `requests` | an operator starts, cancels or previews an operation |
//! | `progress` | the progress of the operations, and what they wait for |
//! | `report` | the sizes and the upload lag that each broker reports |
//! | `status`, `tier_status` | the whole cluster's status |
//! | `full_pools` | the pools that are full, and their largest users |
//! | `stores` | the object stores that fail, and the outage that each disk can last |
//! | `stop_check` | whether a node can stop now |
//! | `stop_lease` | the lease that lets one node of a role stop at a time |
//! | `voters` | whether the quorum can lose a voter |

mod driver;
mod full_pools;
mod progress;
mod report;
mod requests;
mod schedule;
mod status;
mod stop_check;
mod stop_lease;
mod stores;
mod tier_status;
mod voters;

use std::sync::Arc;

use strandline_node::Node;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;

use strandline_remote::Recovery;

pub use driver::BalanceDriver;
#[doc(hidden)]
pub use full_pools::{ClusterPools, FullPool};
pub use progress::{DecommissionProgress, Operations};
pub use report::ReportRequest;
pub use requests::{BalancePlan, BalancingError, BrokerChange, ListedMove, Share};
pub use status::{BrokerStatus, ClusterHealth, ClusterStatus, QuorumStatus, VoterStatus};
#[doc(hidden)]
pub use status::{ClusterReport, MAX_COPY_LAG_MS};
pub use stop_check::{StopRule, StopVerdict};
#[doc(hidden)]
pub use stores::{ClusterStores, StoreFault, StoreStatus};
pub use tier_status::ClusterTierStatus;

/// Every broker has one, and serves operators' requests with it.
pub struct Balancer {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub connections: Arc<BrokerConnections>,
    /// `None` without tiered storage.
    pub recovery: Option<Arc<Recovery>>,
    /// A plan takes a core for up to seconds, so one is made at a time.
    pub planning: Arc<tokio::sync::Mutex<()>>,
}
