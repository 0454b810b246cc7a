//! The bytes of a segment bundle (`docs/FORMATS.md`). Only a salvage reads the index; fetches use the quorum's extents.

use bytes::{Buf, Bytes};
use strandline_metadata::{BundleState, SegmentBundle};
use strandline_types::{
    Contents, Extent, ObjectName, RemoteLogSegmentMetadata, RemoteLogSegmentState,
};

use crate::crc32c;
use crate::store::{ObjectError, RemoteStore, read_checked};

const MAGIC: &[u8; 8] = b"STRBNDL1";
/// The length and the CRC-32C of the index, and the magic.
const TRAILER_BYTES: u64 = 16;

pub struct BundleBuilder {
    bundle: SegmentBundle,
    bytes: Vec<u8>,
    entries: Vec<RemoteLogSegmentMetadata>,
}

impl BundleBuilder {
    pub fn new(bundle: SegmentBundle, log_bytes: u64) -> Self {
        Self {
            bundle,
            bytes: Vec::with_capacity((log_bytes + log_bytes / 8) as usize),
            entries: Vec::new(),
        }
    }

    /// Returns the entry with its extents.
    pub fn add(
        &mut self,
        mut entry: RemoteLogSegmentMetadata,
        log: &[u8],
        side: &[u8],
    ) -> RemoteLogSegmentMetadata {
        let [log, side] = [log, side].map(|part| {
            let (ObjectName { store, key }, offset) =
                (self.bundle.object(), self.bytes.len() as u64);
            self.bytes.extend_from_slice(part);
            vec![Extent {
                store,
                key: Some(key),
                offset,
                ..Extent::own(part.len() as u64, crc32c(part))
            }]
        });
        (entry.state, entry.contents) = (
            RemoteLogSegmentState::CopySegmentFinished,
            Contents::Segment { log, side },
        );
        self.entries.push(entry.clone());
        entry
    }

    pub fn finish(mut self) -> (SegmentBundle, Bytes) {
        let (segment_bytes, index) = (
            self.bytes.len() as u64,
            minicbor::to_vec(&self.entries).unwrap_or_default(),
        );
        self.bytes.extend(
            [
                index.as_slice(),
                &(index.len() as u32).to_be_bytes(),
                &crc32c(&index).to_be_bytes(),
                MAGIC,
            ]
            .concat(),
        );
        (
            SegmentBundle {
                segment_bytes,
                object_bytes: self.bytes.len() as u64,
                ..self.bundle
            },
            self.bytes.into(),
        )
    }
}

/// The record and the segments of a bundle with `object_bytes`.
pub async fn read_index(
    stores: &RemoteStore,
    bundle: SegmentBundle,
    object_bytes: u64,
) -> Result<(SegmentBundle, Vec<RemoteLogSegmentMetadata>), ObjectError> {
    let (object, end) = (bundle.object(), object_bytes.saturating_sub(TRAILER_BYTES));
    let (start, crc) = read_checked(
        stores,
        object.clone(),
        Some(end..object_bytes),
        |mut trailer| {
            let (length, crc) = (trailer.try_get_u32().ok()?, trailer.try_get_u32().ok()?);
            (*trailer == *MAGIC).then_some((end.checked_sub(length.into())?, crc))
        },
    )
    .await?;
    let is_inside = |entry: &RemoteLogSegmentMetadata| {
        entry.bundle() == Some(bundle.id)
            && entry
                .extents()
                .all(|(extent, _)| extent.range().end <= start)
    };
    let entries = read_checked(stores, object, Some(start..end), |index| {
        minicbor::decode::<Vec<_>>(&index)
            .ok()
            .filter(|entries| crc32c(&index) == crc && entries.iter().all(is_inside))
    })
    .await?;
    Ok((
        SegmentBundle {
            state: BundleState::Finished,
            segment_bytes: start,
            object_bytes,
            ..bundle
        },
        entries,
    ))
}
