//! Restore points: every leader's log at one instant, and the metadata of that instant (ADR 67).
//!
//! | module | job |
//! |---|---|
//! | `format` | the object of a restore point, and the keys of bundles |
//! | `attempt` | decides which captured logs form one instant |
//! | `tail` | decides which records a restore point uploads |
//! | `expiry` | decides which restore points and bundles go |
//! | `restoring` | the metadata of a restored cluster, and of a clone |
//! | `objects` | lists, reads and deletes; the only module here with I/O |

mod attempt;
mod checks;
mod expiry;
mod format;
mod objects;
mod restoring;
mod tail;

pub use attempt::{Capture, Draft, PauseReport, is_opted_out};
pub use checks::{BundleCheck, LostRuns, lost_runs, newest_objects, probe};
pub use expiry::{ExpiryStep, expired_points, expiry_steps, unneeded_tail_bundles};
pub(crate) use format::{BUNDLES, POINTS};
pub use format::{PointKey, PointObject, RestorePoint, TailBundleId, without_secrets};
pub(crate) use objects::read_checked;
pub use objects::{
    ObjectError, delete_bundles, delete_points, list_points, list_tail_bundles, object_size,
    read_point, read_range, read_run, stored_bytes,
};
pub use restoring::{clone_of, inherited_points, restored_records};
pub use tail::{CleanPart, Rewrites, Run, Tail, TailPlan, merge_small_runs};

// The released names.
pub use {
    TailBundleId as BundleId, list_tail_bundles as list_bundles,
    unneeded_tail_bundles as unneeded_bundles,
};
