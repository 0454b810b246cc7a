//! Checks one object against its recorded length and checksum, and names its fault.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use strandline_table::LogDecoder;
use strandline_tiering::cost::SCRUB_RANGE_BYTES;
use strandline_tiering::manifest::ManifestPage;
use strandline_tiering::marker::read_marker;
use strandline_tiering::restore_point::{ObjectError, object_size, read_range};
use strandline_tiering::side::{SideObject, replaced_by};
use strandline_tiering::store::{RemoteStore, is_throttling};
use strandline_tiering::upload::{SegmentCheck, check_stored};
use strandline_types::sync::Mutex;
use strandline_types::{Extent, ObjectKey, ObjectKind, ObjectName, RemoteLogSegmentMetadata};
use tokio::time::Instant;

use super::report::{Fault, FaultKind};
use crate::{BatchCheck, Claimed, RecoveryError};

/// A larger side object or page is not decoded.
const MAX_DECODED_BYTES: u64 = 256 << 20;

/// Objects count as unreadable once reads have failed for this long.
const GRACE: Duration = Duration::from_secs(10);
const GRACE_PAUSE: Duration = Duration::from_millis(500);
/// A failure after this time without one gets a new grace period. A read that hangs ends sooner.
const QUIET: Duration = Duration::from_secs(120);

/// The wait for a store that fails for a moment. All objects share it, so that a scrub of many
/// archived objects waits only once.
#[derive(Default)]
pub(super) struct Grace {
    /// The first failure and the last one.
    failures: Mutex<Option<(Instant, Instant)>>,
}

impl Grace {
    /// Notes a failed read, and returns whether the store may still recover.
    fn lasts(&self) -> bool {
        let now = Instant::now();
        let mut failures = self.failures.lock();
        let recent = failures.filter(|(_, last)| now.duration_since(*last) < QUIET);
        let first = recent.map_or(now, |(first, _)| first);
        *failures = Some((first, now));
        now.duration_since(first) < GRACE
    }

    /// Call this for a new scrub, and when a read has succeeded after a failure.
    pub fn renew(&self) {
        *self.failures.lock() = None;
    }
}

/// One object of an entry.
#[derive(Clone)]
pub(super) struct Target {
    pub entry: RemoteLogSegmentMetadata,
    pub extent: Extent,
    pub kind: ObjectKind,
}

impl Target {
    pub fn all_of(entry: &RemoteLogSegmentMetadata) -> impl Iterator<Item = Self> {
        entry.extents().map(|(extent, kind)| Self {
            entry: entry.clone(),
            extent: extent.clone(),
            kind,
        })
    }

    pub fn object(&self) -> ObjectName {
        self.entry.object_of(&self.extent, self.kind)
    }

    pub fn recorded(&self) -> (u64, u32) {
        (self.extent.length, self.extent.crc32c)
    }
}

pub(super) struct Finding {
    pub target: Target,
    pub fault: Fault,
    /// The length and the CRC-32C of a well-formed log object, which may be the only copy of another segment.
    pub foreign: Option<(u64, u32)>,
}

/// Hands a range to `sink` in parts, and returns its CRC-32C.
pub(super) async fn stream(
    store: &RemoteStore,
    object: &ObjectName,
    range: Range<u64>,
    mut sink: impl FnMut(&[u8]),
) -> Result<u32, ObjectError> {
    let mut crc = 0;
    for start in range.clone().step_by(SCRUB_RANGE_BYTES as usize) {
        let end = start.saturating_add(SCRUB_RANGE_BYTES).min(range.end);
        let part = read_range(store, object, Some(start..end)).await?;
        crc = crc32c::crc32c_append(crc, &part);
        sink(&part);
    }
    Ok(crc)
}

/// Tells an outage, which ends the step, from an error that concerns one object. A store may
/// throttle one prefix alone, so throttling is an outage even if the marker can be read.
pub(super) async fn confirmed<T, F: Future<Output = Result<T, ObjectError>>>(
    stores: &RemoteStore,
    grace: &Grace,
    read: impl Fn() -> F,
) -> Result<Result<T, ObjectError>, RecoveryError> {
    let mut is_first = true;
    loop {
        let result = match read().await {
            Err(error) if is_throttling(&error) => return Err(error.into()),
            result => result,
        };
        let Err(ObjectError::Unreadable(object, _)) = &result else {
            if !is_first {
                grace.renew();
            }
            return Ok(result);
        };
        read_marker(stores.locate(object)?.0).await?;
        if grace.lasts() {
            tokio::time::sleep(GRACE_PAUSE).await;
        } else if !is_first {
            return Ok(result);
        }
        is_first = false;
    }
}

/// `None` if the object is intact.
pub(super) async fn inspect(
    store: &RemoteStore,
    grace: &Grace,
    target: Target,
) -> Result<Option<Finding>, RecoveryError> {
    let checked = confirmed(store, grace, || check(store, &target)).await?;
    Ok(checked.unwrap_or_else(|error| {
        Some(Finding {
            target,
            fault: Fault::from(&error),
            foreign: None,
        })
    }))
}

async fn check(store: &RemoteStore, target: &Target) -> Result<Option<Finding>, ObjectError> {
    let object = target.object();
    let extent = &target.extent;
    let end = extent.offset.saturating_add(extent.length);
    match stream(store, &object, extent.offset..end, |_| ()).await {
        Ok(crc) if crc == extent.crc32c => return Ok(None),
        Ok(_) | Err(ObjectError::Corrupt(_)) => {}
        Err(error) => return Err(error),
    }
    // This second read also shows whether the network had changed the bytes.
    let size = object_size(store, &object).await?;
    if object.is_bundle() {
        let kind = if size < end {
            FaultKind::Truncated
        } else {
            FaultKind::Corrupt
        };
        let is_intact =
            size >= end && stream(store, &object, extent.range(), |_| ()).await? == extent.crc32c;
        return Ok((!is_intact).then(|| Finding {
            target: target.clone(),
            fault: Fault::new(&object, kind),
            foreign: None,
        }));
    }
    let is_log = target.kind == ObjectKind::Log;
    let mut batches = is_log.then(batch_check);
    let mut decoder = LogDecoder::default();
    let mut kept = Vec::new();
    let crc = stream(store, &object, 0..size, |part| {
        batches.take_if(|batches| check_stored(&mut decoder, batches, part).is_err());
        if kept.is_empty() || !is_log && size <= MAX_DECODED_BYTES {
            kept.extend_from_slice(part);
        }
    })
    .await?;
    let kept = Bytes::from(kept);
    if (size, crc) == target.recorded()
        || target.kind == ObjectKind::Side && replaced_by(&kept) == Some(target.recorded())
    {
        return Ok(None);
    }
    let is_segment = size > 0
        && decoder.finish().is_ok()
        && batches.is_some_and(|mut batches| batches.finish().is_ok());
    let is_own_front = size < end && kept.starts_with(&target.entry.base_offset.to_be_bytes());
    let describes_another = |segment: &RemoteLogSegmentMetadata| {
        Some(segment.id) != ObjectKey::parse(&object.key).map(|key| key.id)
    };
    let is_other_side = SideObject::decode_unrecorded(&kept)
        .and_then(|side| side.segment())
        .is_ok_and(|segment| is_log || describes_another(&segment));
    let is_other_page = size != end && ManifestPage::decode(&kept).is_ok();
    let kind = if is_segment && !is_own_front || is_other_side || is_other_page {
        FaultKind::Swapped
    } else if size < end {
        FaultKind::Truncated
    } else {
        FaultKind::Corrupt
    };
    Ok(Some(Finding {
        target: target.clone(),
        fault: Fault::new(&object, kind),
        foreign: is_segment.then_some((size, crc)),
    }))
}

/// Accepts the batches of any segment.
pub(super) fn batch_check() -> BatchCheck {
    BatchCheck::new(Claimed {
        index_interval_bytes: u64::MAX,
        ..Claimed::default()
    })
}
