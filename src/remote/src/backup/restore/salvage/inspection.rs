//! Describes one upload by its objects.
//!
//! A side object has its segment's metadata from level 2 on, and then only the length of the log
//! object is checked. Otherwise the log object is read, and each of its batches is checked.

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{GetOptions, GetRange, GetResult};
use strandline_log::decode_leader_epochs;
use strandline_table::LogDecoder;
use strandline_tiering::restore::{ListedUpload, SegmentCondition};
use strandline_tiering::side::{SectionKind, SideObject};
use strandline_tiering::store::RemoteStore;
use strandline_tiering::upload::{CopyMemory, SegmentCheck, check_stored};
use strandline_types::{
    BrokerId, Contents, EpochStart, Extent, ObjectKind, ObjectName, RemoteLogSegmentMetadata,
    RemoteLogSegmentState,
};

use super::SalvageError;
use crate::upload::sections::Claimed;
use crate::upload::segment_check::BatchCheck;

/// No side object is larger.
const MAX_SIDE_BYTES: u64 = 1 << 30;
/// One request for a log object. The client for reads has short timeouts.
const RANGE_BYTES: u64 = 4 << 20;
/// A log needs unused offsets above its last one.
const MAX_OFFSET: i64 = 1 << 62;
const MAX_PARTITIONS: i32 = 200_000;

#[derive(Default)]
pub(super) struct Inspection {
    /// `None` if not even the offsets are known.
    pub segment: Option<(RemoteLogSegmentMetadata, SegmentCondition)>,
    pub lineage: Vec<EpochStart>,
    pub topic_name: Option<String>,
    pub is_compacted: bool,
    /// Each unusable object, with the reason.
    pub faults: Vec<(ObjectKind, String)>,
}

/// A fault counts only if a second read shows it too, because the network may have caused it.
pub(super) async fn inspect(
    stores: &RemoteStore,
    upload: &ListedUpload,
    memory: &CopyMemory,
) -> Result<Inspection, SalvageError> {
    let _reservation = memory.reserve(upload.side_bytes.unwrap_or(0)).await;
    let first = inspect_once(stores, upload).await?;
    let is_rebuilt = matches!(
        first.segment,
        Some((_, SegmentCondition::WithoutSideObject))
    );
    if first.faults.is_empty() || is_rebuilt && upload.side_bytes.is_none() {
        return Ok(first);
    }
    inspect_once(stores, upload).await
}

async fn inspect_once(
    stores: &RemoteStore,
    upload: &ListedUpload,
) -> Result<Inspection, SalvageError> {
    let mut found = Inspection::default();
    let side = found.note(ObjectKind::Side, read_side(stores, upload).await?);
    let described = side.as_ref().and_then(|(side, _)| side.segment().ok());
    let (mut segment, readable) = if let Some(segment) = described {
        let expected = segment.log_bytes();
        let readable = match upload.log_bytes {
            None => Err("missing".to_owned()),
            Some(bytes) if bytes == expected => Ok(()),
            Some(bytes) => Err(format!("has {bytes} bytes instead of {expected}")),
        };
        (segment, readable)
    } else {
        match found.note(ObjectKind::Log, walk_log(stores, upload).await?) {
            None => return Ok(found),
            Some((segment, check)) if check.has_transactions() && side.is_none() => {
                let fault = "has transactions, and only the side object tells which were aborted";
                (segment, Err(fault.to_owned()))
            }
            Some((segment, _)) => (segment, Ok(())),
        }
    };
    if segment.end_offset <= segment.base_offset
        || segment.end_offset > MAX_OFFSET
        || !(0..MAX_PARTITIONS).contains(&segment.partition.partition)
    {
        let fault = "is empty, or its offsets or its partition are out of range";
        found.faults.push((ObjectKind::Log, fault.to_owned()));
        return Ok(found);
    }
    let condition = match (found.note(ObjectKind::Log, readable), &side) {
        (None, _) => SegmentCondition::Unreadable,
        (Some(()), None) => SegmentCondition::WithoutSideObject,
        (Some(()), Some(_)) => SegmentCondition::Whole,
    };
    let (side, side_extent) = side.unzip();
    if let Contents::Segment { log, side } = &mut segment.contents {
        *side = side_extent.into_iter().collect();
        // The new cluster may know the store by another id.
        for extent in log {
            *extent = upload.extent(ObjectKind::Log, extent.crc32c);
        }
    }
    let section = |kind| side.as_ref()?.section(kind);
    let lineages = section(SectionKind::LeaderEpochs).and_then(|text| decode_leader_epochs(&text));
    let own = segment.segment_leader_epochs.clone();
    let mut lineages = lineages.into_iter().chain([own]);
    let lineage = lineages.find(|lineage| is_lineage(lineage, upload));
    found.lineage = lineage.unwrap_or_default();
    found.is_compacted = section(SectionKind::Keys)
        .or(section(SectionKind::Transactions))
        .is_some();
    found.topic_name = side.and_then(|side| side.topic_name().ok()?);
    found.segment = Some((segment, condition));
    Ok(found)
}

impl Inspection {
    fn note<T>(&mut self, kind: ObjectKind, result: Result<T, Fault>) -> Option<T> {
        result.map_err(|fault| self.faults.push((kind, fault))).ok()
    }
}

/// The reason why an object is unusable, for the report.
type Fault = String;

fn is_lineage(lineage: &[EpochStart], upload: &ListedUpload) -> bool {
    lineage
        .last()
        .is_some_and(|last| last.epoch <= upload.key.leader_epoch)
        && lineage.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset)
}

async fn read_side(
    stores: &RemoteStore,
    upload: &ListedUpload,
) -> Result<Result<(SideObject, Extent), Fault>, SalvageError> {
    let length = match upload.side_bytes {
        None => return Ok(Err("missing".to_owned())),
        Some(bytes) if bytes > MAX_SIDE_BYTES => return Ok(Err(format!("has {bytes} bytes"))),
        Some(bytes) => bytes,
    };
    let mut bytes = Vec::new();
    let range = upload.extent(ObjectKind::Side, 0).range();
    read(stores, upload.object(ObjectKind::Side), range, |part| {
        bytes.extend_from_slice(part);
        Ok(())
    })
    .await?;
    let extent = upload.extent(ObjectKind::Side, strandline_tiering::crc32c(&bytes));
    let is_own = |segment: RemoteLogSegmentMetadata| {
        let has_own_log = matches!(&segment.contents, Contents::Segment { log, .. } if matches!(log.as_slice(), [Extent { key: None, offset: 0, .. }]));
        has_own_log
            && segment.is_readable()
            && segment.key(ObjectKind::Log) == upload.key.to_string()
    };
    let decoded = SideObject::decode(&Bytes::from(bytes), length, extent.crc32c);
    Ok(match decoded {
        Err(error) => Err(error.to_string()),
        Ok(side) if side.segment().map_or(true, is_own) => Ok((side, extent)),
        Ok(_) => Err("describes another segment".to_owned()),
    })
}

/// Derives a segment's metadata from its batches.
async fn walk_log(
    stores: &RemoteStore,
    upload: &ListedUpload,
) -> Result<Result<(RemoteLogSegmentMetadata, BatchCheck), Fault>, SalvageError> {
    let key = upload.key;
    let Some(length) = upload.log_bytes else {
        return Ok(Err("missing".to_owned()));
    };
    let mut check = BatchCheck::new(Claimed {
        base_offset: key.base_offset,
        index_interval_bytes: u64::MAX,
        ..Claimed::default()
    });
    let mut decoder = LogDecoder::default();
    let mut checked = Ok(());
    let mut crc = 0;
    let range = upload.extent(ObjectKind::Log, 0).range();
    let written_ms = read(stores, upload.object(ObjectKind::Log), range, |part| {
        if checked.is_ok() {
            checked = check_stored(&mut decoder, &mut check, part);
            crc = crc32c::crc32c_append(crc, part);
        }
        Ok(())
    })
    .await?;
    let ended = checked.and_then(|()| decoder.finish().map_err(|e| (length, e.to_string())));
    let walked = match ended.and_then(|_| check.finish()) {
        Ok(walked) => walked,
        Err((position, reason)) => return Ok(Err(format!("{reason} at byte {position}"))),
    };
    let segment = RemoteLogSegmentMetadata {
        id: key.id,
        partition: key.partition,
        base_offset: key.base_offset,
        end_offset: check.end_offset(),
        max_timestamp_ms: walked.max_timestamp_ms,
        broker_id: BrokerId(-1),
        leader_epoch: key.leader_epoch,
        event_timestamp_ms: written_ms,
        segment_leader_epochs: walked.segment_leader_epochs,
        state: RemoteLogSegmentState::CopySegmentFinished,
        contents: Contents::own((length, crc), (0, 0)),
    };
    Ok(Ok((segment, check)))
}

/// Hands a range of an object to `sink`. Returns the time at which the object was written.
pub(super) async fn read(
    stores: &RemoteStore,
    object: ObjectName,
    range: std::ops::Range<u64>,
    mut sink: impl FnMut(&[u8]) -> Result<(), SalvageError>,
) -> Result<i64, SalvageError> {
    let changed = || SalvageError::Changed(object.clone());
    let failed = |source| match source {
        object_store::Error::NotFound { .. } => changed(),
        source => SalvageError::Read {
            object: object.clone(),
            source: Box::new(source),
        },
    };
    let store = stores.named(object.store.as_deref()).ok_or_else(changed)?;
    let path = store.keys.object(&object.key);
    let mut at = range.start;
    let mut written_ms = 0;
    while at < range.end {
        let end = at.saturating_add(RANGE_BYTES).min(range.end);
        let options = GetOptions {
            range: Some(GetRange::Bounded(at..end)),
            ..GetOptions::default()
        };
        let response: GetResult = store.reads.get_opts(&path, options).await.map_err(failed)?;
        written_ms = response.meta.last_modified.timestamp_millis();
        let mut parts = response.into_stream();
        while let Some(part) = parts.try_next().await.map_err(failed)? {
            at = at.saturating_add(part.len() as u64);
            sink(&part)?;
        }
        if at != end {
            return Err(changed());
        }
    }
    Ok(written_ms)
}
