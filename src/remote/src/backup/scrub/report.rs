//! The result of a step of a scrub, and the cursor of the next.

use std::fmt;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_tiering::restore_point::{ObjectError, TailBundleId};
use strandline_types::{
    ObjectName, Offset, PartitionId, RemoteLogSegmentMetadata, TimestampMs, TopicIdPartition,
};

/// The response of `/tier/scrub`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubReport {
    pub objects: u64,
    pub bytes: u64,
    pub segments: u64,
    /// Of the whole pass.
    pub total_segments: u64,
    pub faults: Vec<Fault>,
    /// The cursor of the next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The price of a background step.
    #[serde(skip)]
    pub(super) dollars: f64,
}

impl ScrubReport {
    /// The faults that remain in the bucket.
    pub fn unrepaired(&self) -> usize {
        self.faults.iter().filter(|fault| fault.remains()).count()
    }

    /// Adds the next step.
    pub fn add(&mut self, step: Self) {
        self.objects = self.objects.saturating_add(step.objects);
        self.bytes = self.bytes.saturating_add(step.bytes);
        self.segments = self.segments.saturating_add(step.segments);
        self.faults.extend(step.faults);
        (self.total_segments, self.next) = (step.total_segments, step.next);
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fault {
    pub object: String,
    pub kind: FaultKind,
    /// The records that cannot be read from the object.
    pub offsets: Vec<AffectedOffsets>,
    pub repaired_from: Option<String>,
    pub detail: Option<String>,
    /// The object is lost for good, and the cluster no longer names it.
    #[doc(hidden)]
    #[serde(default)]
    pub dropped: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AffectedOffsets {
    pub topic: String,
    pub partition: PartitionId,
    pub first_offset: Offset,
    pub last_offset: Offset,
}

impl Fault {
    pub(super) fn new(object: &ObjectName, kind: FaultKind) -> Self {
        Self {
            object: object.to_string(),
            kind,
            offsets: Vec::new(),
            repaired_from: None,
            detail: None,
            dropped: false,
        }
    }

    /// Whether the next scrub would find the fault again.
    #[doc(hidden)]
    pub fn remains(&self) -> bool {
        self.repaired_from.is_none() && !self.dropped
    }

    pub(super) fn affects(
        &mut self,
        image: &ClusterImage,
        id: TopicIdPartition,
        offsets: Range<Offset>,
    ) {
        self.offsets.push(AffectedOffsets {
            topic: image
                .topic_by_id(id.topic_id)
                .map_or_else(|| id.topic_id.to_string(), |topic| topic.name.to_string()),
            partition: id.partition,
            first_offset: offsets.start,
            last_offset: offsets.end.saturating_sub(1),
        });
    }

    pub(super) fn note_repair(&mut self, source: Result<String, impl fmt::Display>) {
        match source {
            Ok(source) => self.repaired_from = Some(source),
            Err(error) => self.detail = Some(error.to_string()),
        }
    }
}

impl From<&ObjectError> for Fault {
    fn from(error: &ObjectError) -> Self {
        match error {
            ObjectError::Missing(object) => Self::new(object, FaultKind::Missing),
            ObjectError::Corrupt(object) => Self::new(object, FaultKind::Corrupt),
            ObjectError::Unreadable(object, reason) => Self {
                detail: Some(reason.clone()),
                ..Self::new(object, FaultKind::Unreadable)
            },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FaultKind {
    Missing,
    Truncated,
    Corrupt,
    /// The object is well-formed, and is not the one that was uploaded.
    Swapped,
    /// The store serves other objects but not this one, which may be archived.
    Unreadable,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Copy, Default, Encode, Decode)]
pub(super) struct Cursor {
    #[n(0)]
    pub position: Position,
    /// The unrepaired faults of the pass so far.
    #[n(1)]
    pub faults: u64,
    /// When the background pass last began to check the restore points.
    #[n(2)]
    pub points_ms: Option<TimestampMs>,
}

#[derive(Clone, Copy, Encode, Decode)]
pub(super) enum Position {
    /// The partition and the base offset of the next segment.
    #[n(0)]
    Segments(#[n(0)] Option<(TopicIdPartition, Offset)>),
    /// The restore points above `checked` up to `last` remain; the first from `bundle` on.
    #[n(1)]
    Points {
        #[n(0)]
        checked: u64,
        #[n(1)]
        last: u64,
        #[n(2)]
        bundle: Option<TailBundleId>,
    },
    /// As `Points`, and the segments from this one on follow. An older release cannot decode this
    /// variant and begins anew; after `Points` with one more field it would end the pass.
    #[n(2)]
    PointsBefore {
        #[n(0)]
        checked: u64,
        #[n(1)]
        last: u64,
        #[n(2)]
        bundle: Option<TailBundleId>,
        #[n(3)]
        segment: Option<(TopicIdPartition, Offset)>,
    },
}

impl Position {
    /// Puts the remaining restore points in front of a segment.
    pub fn before(self, segment: Option<(TopicIdPartition, Offset)>) -> Self {
        match self {
            Self::Points {
                checked,
                last,
                bundle,
            } => Self::PointsBefore {
                checked,
                last,
                bundle,
                segment,
            },
            other => other,
        }
    }

    pub fn has_passed(self, entry: &RemoteLogSegmentMetadata) -> bool {
        match self {
            Self::Segments(segment) | Self::PointsBefore { segment, .. } => {
                Some((entry.partition, entry.end_offset)) <= segment
            }
            Self::Points { .. } => true,
        }
    }
}

impl Default for Position {
    fn default() -> Self {
        Self::Segments(None)
    }
}

impl Cursor {
    pub fn parse(text: &str) -> Option<Self> {
        minicbor::decode(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }

    pub fn to_text(self) -> String {
        URL_SAFE_NO_PAD.encode(minicbor::to_vec(self).unwrap_or_default())
    }
}
