//! The operations of tiered storage that need a replica's log, the quorum or the running node. An
//! operation that needs only a store and a metadata image is in `strandline-tiering`.
//!
//! | core module | job |
//! |---|---|
//! | `upload` | runs each partition's state machine: uploads, bundles, retention, a takeover |
//! | `read` | connects the remote read path to the broker, and names the file of each step |
//! | `time_lookup` | finds the batch of a timestamp in a remote segment with a few small GETs |
//! | `eviction` | frees a filling log directory |
//! | `store_report`, `outage_tolerance` | tell whether the stores work, and how long an outage each disk can last |
//! | `bootstrap` | lets a new replica start after the uploaded segments |
//! | `compaction` | compacts, merges and converts remote segments |
//! | `tables` | publishes the Iceberg tables |
//! | `garbage_collection` | deletes the objects that the quorum has released |
//! | `hung_disk` | ends the work on a log directory that hangs |
//! | `opening`, `ownership`, `prefix_keeper` | open the stores, and keep their prefixes |
//! | `tier`, [`status`], `layout`, `relay_stats` | the shared state, as operators see it |
//!
//! The core does not import the modules beside it, which `tests/tidy/layers.rs` enforces:
//!
//! | module | job |
//! |---|---|
//! | `backup` | restore points, [`restore`], clones and scrubs |
//! | [`relay`] | carries batches to followers in other racks through the bucket |
//! | `orphans` | reports and removes the objects that nothing names |
//! | [`usage`] | measures each topic's bytes and requests |
//! | `reconciler` | connects the takeovers with the download of restored logs |
//!
//! This crate is internal to the server. Programs use what `strandline-broker` exports.

mod backup;
mod bootstrap;
mod compaction;
mod error;
mod eviction;
mod garbage_collection;
mod hung_disk;
mod layout;
mod opening;
mod orphans;
mod outage_tolerance;
mod ownership;
mod prefix_keeper;
mod read;
mod reconciler;
pub mod relay;
mod relay_stats;
mod released;
pub mod status;
mod store_report;
mod switched_off;
mod tables;
mod tier;
mod time_lookup;
mod upload;
pub mod usage;

pub use backup::clone::cloning::{CloneReport, CloneRequest};
pub use backup::error::RecoveryError;
pub use backup::peer::Request as RecoveryRequest;
pub use backup::recovery::Recovery;
pub use backup::restore;
pub use backup::restore::progress::RestoreProgress;
pub use backup::restore::tails::TailRestorer;
pub use backup::restore_point::expiry::PointExpiry;
pub use backup::restore_point::requests::{Branch, ListedPoint, PointList, SupersededPoint};
pub use backup::restore_point::schedule::{RestorePoints, recovery_warning};
pub use backup::scrub::background::BackgroundScrub;
pub use backup::scrub::schedule::ScrubCoverage;
pub use backup::scrub::segment_repair::SegmentRepairer;
pub use backup::scrub::verify::PartitionVerification;
pub use backup::scrub::{Fault, FaultKind, ScrubMode, ScrubReport};
#[doc(hidden)]
pub use bootstrap::ReplicaBootstrap;
#[doc(hidden)]
pub use compaction::conversion_turns::FormatConversion;
pub use compaction::merging::SegmentMerging;
pub use compaction::rounds::RemoteCompaction;
pub use garbage_collection::GarbageCollection;
pub use layout::PartitionLayout;
pub use opening::{OpenTierError, open_tier};
pub use orphans::{OrphanCount, OrphanError, OrphanRequest, look_for_orphans};
#[doc(hidden)]
pub use outage_tolerance::OutageTolerance;
pub use ownership::cluster_of;
pub use read::cache_reserve::CacheReserve;
pub use read::state::RemoteStateReader;
pub use reconciler::{Reconciler, take_over_partitions};
#[doc(hidden)]
pub use store_report::{StoreCheck, StoreReport, StoreReportRequest};
#[doc(hidden)]
pub use tables::{TablePublishing, TableStatus};
pub use tier::Tier;
#[doc(hidden)]
pub use time_lookup::{LargeTurn, LookupKey, LookupResults, RangeLookup};
#[doc(hidden)]
pub use upload::encoding::{RegistryOutage, ValueDecoders};
pub use upload::passes::RemoteLogManager;
pub use usage::history::UsageHistory;

use backup::scrub::verify::verify_tier;
use error::{RemoteLogError, ensure};
use ownership::{OwnershipError, recheck};
use read::state::state_at;
use tier::uploader;
use upload::bundle_writer::{SegmentBundleWriter, member_id};
use upload::scratch::{Scratch, ScratchUse};
use upload::sections::{Claimed, Compacted};
use upload::segment_check::BatchCheck;
use usage::broker_usage::BrokerUsage;
