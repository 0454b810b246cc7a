//! The base of restore points: the records of all remote segments at one time. Pure. Level 4.
//!
//! A restore point names a base, and has only the changes since then. Once the restore points have
//! repeated as many bytes as a new base costs, the next one writes a new base. Many restore points
//! depend on one base, so each of its parts is stored twice. The copies are tail bundles to the garbage collector.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use minicbor::{Decode, Decoder, Encode};
use strandline_metadata::{ClusterImage, append_records, snapshot_of};

use super::format::{RestorePoint, TailBundleId};
use crate::upload::PART_BYTES;

const COPIES: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct BasePart {
    #[n(0)]
    pub copies: Vec<TailBundleId>,
    #[n(1)]
    pub length: u64,
    /// The secrets of a restore point authenticate its body, and so this digest.
    #[cbor(n(2), with = "minicbor::bytes")]
    sha256: Vec<u8>,
}

impl BasePart {
    pub fn is_intact(&self, bytes: &[u8]) -> bool {
        digest(&SHA256, bytes).as_ref() == self.sha256
    }
}

/// The first record of a snapshot that has a base. No release reads such a snapshot without its base,
/// because no metadata record has this number.
#[derive(Encode, Decode)]
enum BaseRecord {
    #[n(255)]
    Base(#[n(0)] Vec<BasePart>),
}

impl RestorePoint {
    /// The parts that [`Self::image`] lacks; none once it is whole.
    pub fn base(&self) -> Vec<BasePart> {
        self.split_image().unwrap_or_default().0
    }

    /// Makes the image whole, given the bytes of all parts of its base.
    pub fn join_base(&mut self, parts: &[Bytes]) {
        if let Some((_, own)) = self.split_image() {
            self.image = snapshot_of(|bytes| {
                parts.iter().for_each(|part| bytes.extend_from_slice(part));
                bytes.extend_from_slice(own);
            });
        }
    }

    /// The base, and the records behind it.
    fn split_image(&self) -> Option<(Vec<BasePart>, &[u8])> {
        let empty = snapshot_of(|_| ());
        let (end, start) = empty.split_last()?;
        let records = self.image.strip_prefix(start)?.strip_suffix(&[*end])?;
        let mut decoder = Decoder::new(records);
        let BaseRecord::Base(parts) = decoder.decode().ok()?;
        Some((parts, records.get(decoder.position()..)?))
    }
}

/// The writer's side. The default is no base, with which a restore point has all its segments.
/// A base may be used again only by the successor of a restore point that names it.
#[derive(Clone, Debug, Default)]
pub struct MetadataBase {
    image: Arc<ClusterImage>,
    parts: Vec<BasePart>,
    /// The bytes of the changes in all restore points that have named the base.
    repeated_bytes: u64,
}

impl MetadataBase {
    /// Prepares the base for the restore point of `image`, and returns the objects to upload before
    /// it. No base is worth its requests before `min_bytes` have been repeated.
    pub fn advance(
        &mut self,
        image: &Arc<ClusterImage>,
        min_bytes: u64,
        mut new_id: impl FnMut() -> TailBundleId,
    ) -> Vec<(TailBundleId, Bytes)> {
        let limit = self
            .objects()
            .map(|(_, length)| length)
            .sum::<u64>()
            .max(min_bytes);
        let mut records = Vec::new();
        let is_due = image.segment_records_since(&self.image).any(|record| {
            append_records(&mut records, [record]);
            self.repeated_bytes += records.drain(..).len() as u64;
            self.repeated_bytes > limit
        });
        if !is_due {
            return Vec::new();
        }
        *self = Self {
            image: image.clone(),
            ..Self::default()
        };
        append_records(&mut records, image.segment_records());
        let records = Bytes::from(records);
        let mut objects = Vec::new();
        for part in records.chunks(PART_BYTES) {
            let copies: Vec<_> = (0..COPIES).map(|_| new_id()).collect();
            objects.extend(copies.iter().map(|id| (*id, records.slice_ref(part))));
            self.parts.push(BasePart {
                copies,
                length: part.len() as u64,
                sha256: digest(&SHA256, part).as_ref().to_vec(),
            });
        }
        objects
    }

    /// With their lengths.
    pub(super) fn objects(&self) -> impl Iterator<Item = (TailBundleId, u64)> {
        let parts = self.parts.iter();
        parts.flat_map(|part| part.copies.iter().map(|id| (*id, part.length)))
    }

    /// The first records of a snapshot, which stand for the segments of `image`.
    pub(super) fn append_segments(&self, image: &ClusterImage, bytes: &mut Vec<u8>) {
        let base = (!self.parts.is_empty()).then(|| BaseRecord::Base(self.parts.clone()));
        append_records(bytes, base);
        append_records(bytes, image.segment_records_since(&self.image));
    }
}
