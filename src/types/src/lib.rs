//! The vocabulary that every crate shares: identifiers, epochs, offsets and the description of a segment in the
//! cold tier; secrets, access control entries, delegation tokens, Java's properties, a pool of buffers, a piece of an answer, a bound on log
//! lines. No I/O, no clock, no behaviour beyond conversions and checks of form.
//!
//! Conventions: `end_offset` is exclusive, `last_offset` inclusive; units come last in a name (`retention_ms`).

pub mod acl;
mod base64_id;
mod buffers;
mod bundle;
pub mod cbor;
mod coded;
pub mod delegation_token;
mod extent;
mod ids;
mod internal_topic;
mod joined_line;
mod log_window;
mod moment;
mod mutant;
mod piece;
mod prefix;
mod properties;
mod record_age;
mod remote;
pub mod scram;
mod secret;
#[doc(hidden)]
pub mod sync;
mod topic_name;

pub use base64_id::{base64_id, parse_base64_id};
pub use buffers::{BufferPool, PooledBuffer};
pub use bundle::parse_bundle_key;
pub use extent::{
    Contents, Extent, ObjectKey, ObjectKind, ObjectName, OldestSegment, PageSummary, SEGMENTS,
};
pub use ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, TopicId, TopicIdPartition, TopicPartition,
};
pub use internal_topic::{
    OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC, is_internal_topic,
};
#[doc(hidden)]
pub use joined_line::PROTOCOL_WORDS;
pub use log_window::{AdmittedLine, LogWindow, SharedLogWindow};
pub use moment::{MonotonicMs, Now};
#[doc(hidden)]
pub use mutant::is_named_mutant;
pub use mutant::{Mutant, is_mutant};
pub use piece::{FileRange, Piece};
pub use prefix::{Generation, NewGeneration, PrefixChange, PrefixHistory, PrefixView};
pub use properties::{
    PropertiesError, escape_property, is_utf16, parse_properties, property_warning,
};
#[doc(hidden)]
pub use properties::{is_continued, parse_settings};
pub use record_age::{is_expired, newest_record_ms};
#[doc(hidden)]
pub use remote::RemoteFormat;
pub use remote::{EpochStart, RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState};
pub use secret::{Secret, redact_setting, redact_url};
pub use topic_name::{TopicNameError, validate_topic_name};

/// A record's position in its partition.
pub type Offset = i64;

/// Milliseconds since the Unix epoch, as Kafka's record timestamps.
pub type TimestampMs = i64;

/// "No timestamp", as Kafka writes it.
pub const NO_TIMESTAMP: TimestampMs = -1;
