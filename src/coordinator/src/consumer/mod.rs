//! Consumer groups of KIP-848: the coordinator computes the assignment, and each member reconciles
//! with its heartbeats.
//!
//! Invariant: a partition is assigned to a member only while no other member has it assigned or is
//! revoking it.
//!
//! | module | job |
//! |---|---|
//! | `record`, `codec` | the records in `__consumer_offsets` |
//! | `group` | the last value of each record, and indexes over them |
//! | `heartbeat`, `membership` | ConsumerGroupHeartbeat; subscriptions and the group epoch |
//! | `target`, `assignor` | the target assignment |
//! | `reconciliation` | one member's next step towards its target |
//! | `fencing` | members that leave or time out |
//! | `patterns` | subscriptions by regular expression |
//! | `classic_members`, `conversion` | members of the classic protocol; online upgrade and downgrade |
//! | `modern`, `description` | validation of offset commits; administration |

mod assignor;
mod classic_members;
mod codec;
mod conversion;
mod description;
mod embedded;
mod fencing;
mod group;
mod heartbeat;
mod membership;
mod modern;
mod patterns;
mod reconciliation;
mod record;
mod target;

pub use assignor::Assignor;
pub(crate) use codec::{decode, encode};
pub use description::{ConsumerGroupState, DescribedConsumer, DescribedConsumerGroup};
pub(crate) use group::ConsumerGroup;
pub use heartbeat::{HeartbeatRequest, HeartbeatResponse};
pub use record::{
    ClassicMetadata, ConsumerRecord, CurrentAssignment, GroupEpoch, MemberMetadata, MemberState,
    PartitionEpochs, Partitions, ResolvedPattern, TargetEpoch, by_topic,
};

#[cfg(test)]
pub(crate) mod tests;
