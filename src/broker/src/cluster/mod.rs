//! This broker among others: it registers, hands over at a stop, follows leaders, and reports in-sync replicas to the
//! controller. The process of the active controller also fences and unfences brokers and balances leaders.

mod attention;
pub mod controller;
mod fetcher;
mod identity;
mod isr;
mod leadership_check;
mod lifecycle;
mod links;
mod standing;
mod verdict;

pub use fetcher::ReplicaFetchers;
pub use identity::with_node_id;
pub use isr::forward_isr_requests;
pub use leadership_check::{
    Freshness, LeaderClaim, LeadershipCheck, check_coordinators, still_leads, unconfirmed,
};
pub use lifecycle::{Lifecycle, LifecycleError};
pub use links::BrokerLinks;
pub use standing::{report_replicas, watch_directories};
