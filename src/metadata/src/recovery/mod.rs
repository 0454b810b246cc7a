//! The metadata of disaster recovery (ADR 67): the restore points that the bucket has, the restore
//! from which the cluster came, and the origins of clones. Level 3.

mod idle;
mod image;
mod pins;
mod record;
mod unsaved;

pub use idle::{Activity, IdleMark, LogEnd};
pub use image::RecoveryImage;
pub use pins::Pins;
pub use record::{
    CloneSource, POINT_INTERVAL, POINT_KEY, POINT_RETENTION, POINT_TOPIC_KEY, PartitionOrigin,
    PendingTail, PointEntry, PointRequest, PointState, RecoveryRecord, RecoveryState, RestoreState,
    ScrubState,
};
pub use unsaved::{UNSAVED_LIMIT_MS, UnsavedTopic};
