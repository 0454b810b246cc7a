//! This broker as a member of its cluster: it registers, hands over at a stop, reserves producer
//! ids and creates internal topics. The active controller also fences brokers and balances leaders.

mod attention;
pub mod controller;
pub mod cordon;
pub mod error_codes;
mod lifecycle;
pub mod producer_ids;
mod topic_creator;
mod verdict;

pub use lifecycle::{Lifecycle, LifecycleError};
pub use topic_creator::TopicCreator;
