//! Counters that the layers update, and the control of logging. `admin` exports the counters.

pub mod disconnects;
pub mod latencies;
pub mod log_levels;
pub mod log_limit;
mod metrics;
mod moved_modules;
mod topic_requests;

pub use metrics::{Metrics, TopicCounters};
#[doc(hidden)]
pub use topic_requests::TopicRequests;
