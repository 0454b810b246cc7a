//! Restore points: every leader's log at one instant, and the metadata of that instant (ADR 67).
//!
//! | module | job |
//! |---|---|
//! | `format` | the object of a restore point, and the keys of bundles |
//! | `attempt` | decides which captured logs form one instant |
//! | `base` | the list of remote segments that restore points share |
//! | `tail`, `rewrites` | decide which records a restore point uploads, and which it uploads again |
//! | `expiry` | decides which restore points and bundles go |
//! | `restoring` | the metadata of a restored cluster, and of a clone |
//! | `objects`, `checks` | list, read and delete; the only modules here with I/O |

mod attempt;
mod base;
mod checks;
mod expiry;
mod format;
mod objects;
mod restoring;
mod rewrites;
mod tail;

pub use attempt::{Capture, Draft, PauseReport, is_opted_out};
pub use base::{BasePart, MetadataBase};
pub use checks::{BundleCheck, LostRuns, lost_runs, newest_objects, probe};
#[doc(hidden)]
pub use expiry::dropped_points;
pub use expiry::{ExpiryStep, expired_points, expiry_steps, unneeded_tail_bundles};

pub use format::{PointObject, RestorePoint, TailBundleId, without_secrets};
pub(crate) use objects::delete_in_folder;
#[doc(hidden)]
pub use objects::read_base;
pub use objects::{
    delete_points, list_points, list_tail_bundles, read_base_copy, read_point, read_point_object,
    read_run, remove_staged_points, stored_bytes,
};
pub use restoring::{clone_of, inherited_points, restored_records};
pub use rewrites::{TailRewrite, TieredRuns, group_rewrites, merge_fresh_runs};
pub(crate) use tail::MERGED_BYTES;
pub use tail::{CleanPart, Rewrites, Run, Tail, TailPlan, merge_small_runs};

pub use crate::keys::point_key::PointKey;
pub use crate::store::objects::{ObjectError, object_size, read_range};

pub use crate::released::{BundleId, delete_bundles, list_bundles, unneeded_bundles};
