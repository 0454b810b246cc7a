//! The cluster's metadata: its records, the image they add up to, and the controller's decisions. Pure.
//!
//! `decide(image, command) -> records` in [`controller`]; `image.apply(record)` in [`image`]. The quorum makes records
//! durable between the two. Nothing here knows a clock, a socket or a random number: callers bring them.

pub mod balancing;
mod broker_image;
mod bundles;
mod changes;
mod compaction;
pub mod config;
pub mod controller;
pub mod cordon;
mod eviction;
pub mod features;
mod first_start;
mod image;
pub mod link;
mod partition_image;
mod prefix_image;
mod producer_ids;
pub mod quota;
mod record;
pub mod recovery;
#[doc(hidden)]
pub mod registry;
mod released;
mod remote_log_image;
mod restored;
mod security;
mod snapshot;
mod stop_leases;
mod superset;
mod unclean_elections;

/// The name of the quorum's log: of its topic for Kafka's tools, and of its directory.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

pub use broker_image::BrokerImage;
pub use bundles::{BundleState, SegmentBundle};
pub use compaction::{CompactionFence, CompactionState, TombstoneExpiry};
pub use first_start::{FIRST_START, FirstStart};
pub use image::{ClusterImage, PartitionImage, RemoteLogImage, TieringState, TopicImage};
pub use record::{
    ConfigResource, Listener, MetadataRecord, RecordBatchError, decode_records, encode_records,
};
pub use restored::{UnplacedTopic, UnplacedTopics};
pub use security::SecurityImage;
pub use snapshot::{append_records, decode_image, encode_image, snapshot_of};

pub use eviction::Eviction;
#[doc(hidden)]
pub use stop_leases::StopLease;
pub use superset::{ClusterRecord, CommandExtension, ControllerCommand, RecordExtension};
