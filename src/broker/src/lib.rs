//! The server. Each module is a layer, and uses only those that this list names after it.
//!
//! | layer | job |
//! |---|---|
//! | `server` | start, stop and wiring; publishes metadata to the other layers |
//! | `admin` | HTTP routes, readiness, the export of metrics and of the audit log |
//! | `console` | the web console's operations, as Kafka requests of its user |
//! | `pools` | the list of the resources that clients share |
//! | `network` | listeners and connections |
//!
//! Below them are the crates `strandline-api`, `-link`, `-services`, `-remote`, `-replica` and `-node`.

mod admin;
mod console;
mod network;
mod pools;
mod released;
mod server;

/// Properties and the typed settings of a process.
pub mod settings {
    pub use strandline_node::config::{
        Endpoint, Properties, PropertySource, Roles, Settings, SettingsError, authorities,
        host_name, is_unspecified, key_of_variable, memory_defaults, open_stores,
    };
}

/// Restores a cluster from its bucket, and reports on restore points, clones and scrubs.
pub mod restore {
    pub use strandline_remote::restore::salvage::{NameSource, SalvageError, UnusableObject};
    pub use strandline_remote::restore::{
        OffsetRange, PointChoice, RestoreError, RestoreOptions, RestoreReport, RestoredPartition,
        RestoredTopic, UndoReport, list_restore_points, restore, undo,
    };
    pub use strandline_remote::{
        Branch, CloneReport, Fault, FaultKind, ListedPoint, PointList, ScrubReport, SupersededPoint,
    };
}

/// The responses of the routes under `/cluster`.
pub mod operations {
    pub use strandline_cluster::balancing::{
        BalancePlan, BrokerChange, BrokerStatus, ClusterHealth, ClusterStatus, ClusterTierStatus,
        DecommissionProgress, ListedMove, Operations, QuorumStatus, Share, StopVerdict,
        VoterStatus,
    };
    #[doc(hidden)]
    pub use strandline_cluster::balancing::{
        ClusterPools, ClusterReport, ClusterStores, FullPool, MAX_COPY_LAG_MS, StoreFault,
        StoreStatus,
    };
    pub use strandline_remote::ScrubCoverage;
    #[doc(hidden)]
    pub use strandline_remote::{OutageTolerance, TableStatus};
}

/// The responses of the routes under `/links`.
pub mod links {
    pub use strandline_link::{
        AccessCopy, GroupStatus, LinkPlan, LinkStatus, MirrorStatus, PlannedTopic, VerifiedTopic,
    };
    #[doc(hidden)]
    pub use strandline_link::{Objection, PartitionRepair, PromotionPlan, VerifyProgress};
}

pub use admin::{MemberRelease, UpgradeStatus};
#[doc(hidden)]
pub use console::is_worth_advice;
pub use released::{api, check_founding};
pub use server::{Server, StartError, check_start};
pub use strandline_node::security::{SecurityWarning, check_security, security_warnings};
pub use strandline_node::telemetry::log_levels;
pub use strandline_remote::status::PartitionTierStatus;
pub use strandline_remote::{PartitionVerification, cluster_of};
