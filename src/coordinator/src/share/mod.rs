//! Share groups (KIP-932): members consume the same partitions, and acknowledge records one by one.
//!
//! Three state machines work together, usually on different brokers:
//!
//! | machine | runs on | holds | modules |
//! |---|---|---|---|
//! | the share group | the group coordinator | members, assignments, and the partitions that have state | `group`, `record`, `heartbeat`, `assignor`, `initialization`, `administration` |
//! | [`SharePartition`] | the partition's leader | acquisition locks and delivery counts | `partition`, `acquisition`, `acknowledgement`, `dead_letters`, `sessions` |
//! | [`ShareCoordinator`] | the leader of a partition of `__share_group_state` | the durable delivery state | `coordinator`, `command`, `state` |
//!
//! Invariants: a record leaves the window only if a member has accepted or rejected it, it has
//! reached the delivery limit, or the log does not have it. An acknowledgement is confirmed only
//! after the share coordinator has committed it. Stored state moves backwards only by an
//! administrator, or when an unclean election has replaced its records.

mod acknowledgement;
mod acquisition;
mod administration;
mod assignor;
mod command;
mod coordinator;
mod dead_letters;
mod group;
mod heartbeat;
mod initialization;
mod partition;
mod ranges;
mod record;
mod sessions;
mod state;

pub use acknowledgement::check_acknowledgements;
pub use acquisition::{AcquireLimit, BatchSpan, ReadBatches};
pub use command::{ShareCommand, StateCommand, StateResult};
pub use coordinator::{ShareCoordinator, ShareOutcome, StateAppend};
pub use dead_letters::DeadRecords;
pub(crate) use group::ShareGroup;
pub use group::{DescribedShareGroup, DescribedShareMember};
pub use heartbeat::{ShareHeartbeatRequest, ShareHeartbeatResponse, check_member_id};
pub use initialization::Initialization;
pub use partition::{DeliveryConfig, SharePartition, Ticket};
pub(crate) use record::Share;
pub use sessions::{SessionKey, SessionPartitions, ShareSessions};
pub use state::{ShareKey, ShareSnapshot, StateRecord};

#[cfg(test)]
mod tests;
