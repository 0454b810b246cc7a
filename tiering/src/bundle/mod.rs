//! Segment bundles (ADR 69): small segments of many partitions in one object. The bundles of
//! [restore points](crate::restore_point) are another kind of object.
//!
//! | module | job |
//! |---|---|
//! | `format` | writes a bundle, and reads its index |
//! | `rules` | which segments share a bundle |
//! | `merging` | when bundled segments are merged, or leave a bundle with dead bytes |

mod format;
mod merging;
mod rules;

pub use format::{BundleBuilder, read_index};
pub use merging::{DeadBytes, Merge, plan_merges};
pub use rules::{BundleGroup, BundleRules};

/// The size of a full bundle, which is one PUT.
pub const BUNDLE_BYTES: u64 = 80 << 20;
