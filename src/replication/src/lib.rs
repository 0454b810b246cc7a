//! The decisions of replication. Nothing here does I/O or reads a clock.
//!
//! `machine` is the state machine of one replica. Its [`LeaderState`] turns the fetch offsets of
//! followers into the high watermark and into AlterPartition requests. `fetch` has the decisions of
//! a fetch, on both of its sides. [`truncation_offset`] is the rule of KIP-101 and KIP-320: by leader
//! epoch, never by high watermark. [`directories`] decides which of the directories on a disk a
//! replica opens.

pub mod directories;
#[doc(hidden)]
pub mod fetch;
mod follower;
mod hang_detector;
mod leader;
#[doc(hidden)]
pub mod machine;
mod released;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use follower::durable_end;
pub use follower::{must_truncate_fully, truncation_offset};
#[doc(hidden)]
pub use hang_detector::{DiskState, HangDetector};
pub use leader::{AlterPartitionRequest, LeaderState, Leadership, Replica, end_is_known};
pub use released::{IsrWish, must_begin_again};
