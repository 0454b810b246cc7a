//! Bundles: objects that several partitions share. Their two formats have one life cycle.
//!
//! | step | segment bundle (ADR 69) | tail bundle ([restore points](crate::restore_point)) |
//! |---|---|---|
//! | written with one PUT, after | `BundleCommand::Start` | `StartPoint` |
//! | named by | remote segments | the runs of restore points |
//! | emptied, by its `Occupancy` | its segments are merged | the next restore point uploads its runs again |
//! | deleted by the garbage collector | after `ReleaseUnneeded` | after its last restore point has expired |
//!
//! | module | job |
//! |---|---|
//! | `occupancy` | whether a bundle wastes space |
//! | `format` | writes a segment bundle, and reads its index |
//! | `rules` | which segments share a bundle |
//! | `merging` | when bundled segments are merged, or leave a bundle with dead bytes |

mod format;
mod merging;
mod occupancy;
mod rules;

pub use format::{BundleBuilder, read_index};
pub use merging::{DeadBytes, Merge, plan_merges};
pub(crate) use occupancy::Occupancy;
pub use rules::{BundleGroup, BundleRules};

/// The size of a full bundle, which is one PUT.
pub const BUNDLE_BYTES: u64 = 80 << 20;
