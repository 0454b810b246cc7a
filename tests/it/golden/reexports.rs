//! Released paths of items that another crate defines. `cargo-semver-checks` does not see them, so
//! the compiler checks them here.

#![expect(unused_imports)]

use strandline_broker::settings::{
    Endpoint, Properties, PropertySource, Roles, Settings, SettingsError, authorities, host_name,
    is_unspecified, key_of_variable, memory_defaults, open_stores,
};
use strandline_broker::{SecurityWarning, check_security, log_levels, security_warnings};
use strandline_security::Secret;
use strandline_services::balancing::{
    BalanceDriver, BalancePlan, Balancer, BalancingError, BrokerChange, BrokerStatus,
    ClusterHealth, ClusterStatus, ClusterTierStatus, DecommissionProgress, ListedMove, Operations,
    QuorumStatus, ReportRequest, Share, StopRule, StopVerdict, VoterStatus,
};
use strandline_services::cluster::controller::run;
use strandline_services::cluster::cordon::{CordonError, CordonReport, report_cordon};
use strandline_services::cluster::error_codes::{refusal_code, submit_error};
use strandline_services::cluster::producer_ids::{ProducerIdError, ProducerIds};
use strandline_services::cluster::{Lifecycle, LifecycleError, TopicCreator};
use strandline_services::coordinators::share::{
    DeadLetterWriter, DeadLetters, LedShare, ShareRequest, ShareResponse, ShareService,
    ShareStateCleanup, ShareStates,
};
use strandline_services::coordinators::transactions::{
    Destination, HangingTransactions, Origin, StatusRequest, TransactionMachine,
    TransactionService, VerificationRequest, answer, ask, home_here, remote_end_offset,
    send_markers, write_markers,
};
use strandline_services::coordinators::{
    Coordinators, GroupCluster, GroupMemoryWarning, Groups, LoadError, Machine, ShareFetchConfig,
    Token, Turn, end_offsets, partition_for, start_offsets,
};
use strandline_wire::messages::{RequestKind, ResponseKind};
use strandline_wire::{ApiKey, StrBytes};
