//! The key of a restore point. Its id shares one sequence with the upload numbers, so the check of a
//! prefix's owner reads these keys too.

use minicbor::{Decode, Encode};
use strandline_metadata::recovery::{PointEntry, PointState};
use strandline_types::{ObjectName, TimestampMs};

use super::POINTS;

/// Upload numbers have 48 bits, and a restore needs unused numbers above the last one.
const MAX_ID: u64 = 1 << 47;

/// `restore-points/<id>-<time>.complete`, or `.partial`. A listing needs no further request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct PointKey {
    #[n(0)]
    pub id: u64,
    #[n(1)]
    pub time_ms: TimestampMs,
    #[n(2)]
    pub is_complete: bool,
}

impl PointKey {
    pub fn of(entry: &PointEntry) -> Self {
        Self {
            id: entry.id,
            time_ms: entry.time_ms,
            is_complete: entry.state == PointState::Complete,
        }
    }

    pub fn object(self) -> ObjectName {
        let kind = if self.is_complete {
            "complete"
        } else {
            "partial"
        };
        ObjectName {
            store: None,
            key: format!("{POINTS}/{:020}-{}.{kind}", self.id, self.time_ms),
        }
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (id, rest) = key.rsplit_once('/')?.1.split_once('-')?;
        let (time, kind) = rest.split_once('.')?;
        let parsed = Self {
            id: id.parse().ok()?,
            time_ms: time.parse().ok()?,
            is_complete: kind == "complete",
        };
        (parsed.id < MAX_ID && parsed.object().key == key).then_some(parsed)
    }
}
