//! The objects of the partition, and reads of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_log::LeaderEpochs;
use strandline_metadata::RemoteLogImage;
use strandline_tiering::lineage::{holder, lineage_of};
use strandline_tiering::manifest::ManifestPage;
use strandline_types::{EpochStart, RemoteLogSegmentId, RemoteLogSegmentMetadata};

use super::Record;

#[derive(Clone, Debug)]
pub enum Object {
    /// The log object and the side object.
    Segment {
        entry: Box<RemoteLogSegmentMetadata>,
        records: Vec<Record>,
        lineage: LeaderEpochs,
    },
    Page(Arc<ManifestPage>),
}

/// The answer to a read of an offset.
pub enum Found {
    Record(Record),
    /// A committed entry says that no replica has the record.
    Gap,
    Nothing,
}

#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: BTreeMap<RemoteLogSegmentId, Object>,
}

impl Bucket {
    pub fn page(&self, id: RemoteLogSegmentId) -> Option<&Arc<ManifestPage>> {
        match self.objects.get(&id)? {
            Object::Page(page) => Some(page),
            Object::Segment { .. } => None,
        }
    }

    pub fn record(&self, segment: &RemoteLogSegmentMetadata, offset: i64) -> Option<Record> {
        let Object::Segment { records, .. } = self.objects.get(&segment.id)? else {
            return None;
        };
        records
            .get((offset - segment.base_offset) as usize)
            .copied()
    }

    pub fn read(
        &self,
        log: Option<&Arc<RemoteLogImage>>,
        lineage: &[EpochStart],
        offset: i64,
    ) -> Found {
        let entry = log.and_then(|log| holder(log.readable_around(offset), offset, lineage));
        let segment = match entry {
            Some((entry, _)) if entry.is_gap() => return Found::Gap,
            Some((entry, _)) if entry.page().is_some() => {
                let page = self.page(entry.id);
                page.and_then(|page| page.holder(entry, offset, lineage))
            }
            other => other,
        };
        let record = segment.and_then(|(segment, _)| self.record(segment, offset));
        record.map_or(Found::Nothing, Found::Record)
    }

    /// The lineage in the side object of the segment before `offset`.
    pub fn lineage_at(&self, log: &RemoteLogImage, offset: i64) -> Option<LeaderEpochs> {
        let entry = log.segment_for(offset - 1)?;
        if entry.is_gap() {
            return Some(LeaderEpochs::from_entries(lineage_of(log.readable())));
        }
        let segments = match entry.page() {
            Some(_) => self.page(entry.id)?.named_by(entry),
            None => vec![entry.clone()],
        };
        let segment = segments
            .iter()
            .rfind(|s| (s.base_offset..s.end_offset).contains(&(offset - 1)))?;
        let Object::Segment { lineage, .. } = self.objects.get(&segment.id)? else {
            return None;
        };
        let mut lineage = lineage.clone();
        lineage.truncate_from_end(segment.end_offset);
        Some(lineage)
    }
}
