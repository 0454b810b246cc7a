//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams topology.
//!
//! Invariants: a task is active on one member at a time, and a process holds a task in one role at
//! a time, because its members share a state directory. A member holds a task until it has reported
//! the revocation, left or expired.
//!
//! | module | job |
//! |---|---|
//! | `record`, `tasks` | the records in `__consumer_offsets`; sets of tasks |
//! | `group` | indexes, the group's state, and the validation of offset commits |
//! | `validation`, `heartbeat` | StreamsGroupHeartbeat |
//! | `topics` | the partition counts of internal topics, and the number of tasks |
//! | `assignor`, `reconciliation` | the target assignment; one member's next step towards it |
//! | `description` | StreamsGroupDescribe, and the partitions of each endpoint |

mod assignor;
mod description;
mod group;
mod heartbeat;
mod reconciliation;
mod record;
mod tasks;
mod topics;
mod validation;

pub(crate) use group::StreamsGroup;
pub use heartbeat::{StreamsHeartbeat, StreamsHeartbeatRequest};
pub(crate) use record::Streams;

#[cfg(test)]
mod tests;
