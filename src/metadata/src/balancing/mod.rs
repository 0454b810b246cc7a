//! Decommissioning and balancing (ADR 70): their committed state, and the planner of replica moves.
//! `controller/balancing.rs` has the decisions.

mod image;
mod layout;
mod planner;

pub use image::{BalancingImage, BalancingRecord, Decommission};
pub use layout::{BrokerLayout, BrokerRole, Layout, Obstacle, PartitionLayout, obstacle};
pub use planner::{Goal, PlannedMove, plan};

/// The pause between automatic balances.
pub const BALANCE_INTERVAL: &str = "strandline.balance.interval.ms";
/// The rate at which one broker copies the replicas that a balance or a decommission adds.
pub const BALANCE_THROTTLE: &str = "strandline.balance.throttle.bytes.per.second";
