//! The released paths of items that `strandline-cluster` and `strandline-coordinator-runtime`
//! define (ADR 72). This crate has no code of its own, and gets no new paths.

/// Decommissions, balances and the cluster's status.
pub mod balancing {
    pub use strandline_cluster::balancing::{
        BalanceDriver, BalancePlan, Balancer, BalancingError, BrokerChange, BrokerStatus,
        ClusterHealth, ClusterStatus, ClusterTierStatus, DecommissionProgress, ListedMove,
        Operations, QuorumStatus, ReportRequest, Share, StopRule, StopVerdict, VoterStatus,
    };
}

/// Registration, the active controller's duties, producer ids and topic creation.
pub mod cluster {
    pub use strandline_cluster::membership::{Lifecycle, LifecycleError, TopicCreator};

    pub mod controller {
        pub use strandline_cluster::membership::controller::run;
    }

    pub mod cordon {
        pub use strandline_cluster::membership::cordon::{
            CordonError, CordonReport, report_cordon,
        };
    }

    pub mod error_codes {
        pub use strandline_cluster::membership::error_codes::{
            controller_error_code as refusal_code, submit_error,
        };
    }

    pub mod producer_ids {
        pub use strandline_cluster::membership::producer_ids::{ProducerIdError, ProducerIds};
    }
}

/// Group, share and transaction coordinators.
pub mod coordinators {
    pub use strandline_coordinator_runtime::groups::{
        GroupCluster, GroupMemoryWarning, Groups, ShareFetchConfig, end_offsets, start_offsets,
    };
    pub use strandline_coordinator_runtime::runtime::{
        Coordinators, LoadError, Machine, Token, Turn, partition_for,
    };

    pub mod share {
        pub use strandline_coordinator_runtime::share::{
            DeadLetterWriter, DeadLetters, LedShare, ShareRequest, ShareResponse, ShareService,
            ShareStateCleanup, ShareStates,
        };
    }

    pub mod transactions {
        pub use strandline_coordinator_runtime::transactions::{
            Destination, HangingTransactions, Origin, StatusRequest, TransactionMachine,
            TransactionService, VerificationRequest, local_coordinator_partition as home_here,
            remote_end_offset, send_markers, verify_locally as answer, verify_transaction as ask,
            write_markers,
        };
    }
}
