//! Tiered storage at run time. The decisions and the formats are in `strandline-tiering`.
//!
//! | module | job |
//! |---|---|
//! | `upload` | runs each partition's state machine: uploads, segment bundles, retention, a new leader's takeover |
//! | `read` | manifest pages, the state behind remote segments, the size of the disk cache |
//! | `eviction` | frees a filling log directory |
//! | `compaction` | compacts and merges remote segments |
//! | `garbage` | deletes released objects, expired restore points and bundles, and finds orphans |
//! | [`relay`] | carries batches to followers in other racks through the bucket |
//! | `restore_point` | takes restore points |
//! | [`restore`] | prepares a new cluster from the bucket |
//! | `clone` | clone and undelete |
//! | `scrub` | checks and repairs objects and local segments |
//! | [`usage`] | measures each topic's bytes and requests |
//! | `opening`, `ownership`, `prefix_keeper` | open the stores, and keep their prefixes |
//!
//! This crate is internal to the server. Programs use what `strandline-broker` exports.

mod clone;
mod compaction;
mod error;
mod eviction;
mod garbage;
mod layout;
mod opening;
mod ownership;
mod peer;
mod prefix_keeper;
mod read;
mod recovery;
mod recovery_error;
pub mod relay;
pub mod restore;
mod restore_point;
mod scrub;
pub mod status;
mod switched_off;
mod tier;
mod upload;
pub mod usage;

pub use clone::cloning::{CloneReport, CloneRequest};
pub use compaction::merging::SegmentMerging;
pub use compaction::rounds::RemoteCompaction;
pub use garbage::collecting::GarbageCollection;
pub use garbage::orphans::{OrphanCount, OrphanError, OrphanRequest, look_for_orphans};
pub use garbage::restore_points::PointExpiry;
pub use layout::PartitionLayout;
pub use opening::{OpenTierError, open_tier};
pub use ownership::cluster_of;
pub use peer::Request as RecoveryRequest;
pub use read::cache_reserve::CacheReserve;
pub use read::state::RemoteStateReader;
pub use recovery::Recovery;
pub use recovery_error::RecoveryError;
pub use restore::progress::RestoreProgress;
pub use restore::tails::TailRestorer;
pub use restore_point::requests::{Branch, ListedPoint, PointList, SupersededPoint};
pub use restore_point::schedule::{RestorePoints, recovery_warning};
pub use scrub::background::BackgroundScrub;
pub use scrub::schedule::ScrubCoverage;
pub use scrub::segment_repair::SegmentRepairer;
pub use scrub::verify::PartitionVerification;
pub use scrub::{Fault, FaultKind, ScrubMode, ScrubReport};
pub use tier::Tier;
pub use upload::passes::RemoteLogManager;
pub use upload::takeover::{Reconciler, take_over_partitions};
pub use usage::history::UsageHistory;

use std::sync::{Mutex, MutexGuard, PoisonError};

use error::{RemoteLogError, ensure};
use ownership::{OwnershipError, recheck};
use read::state::state_at;
use scrub::verify::verify_tier;
use tier::uploader;
use upload::bundle_writer::{SegmentBundleWriter, member_id};
use upload::scratch::{Scratch, ScratchUse};
use upload::sections::{Claimed, Compacted};
use upload::segment_check::BatchCheck;
use usage::broker_usage::BrokerUsage;

/// Ignores poisoning: a release build aborts at the first panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
