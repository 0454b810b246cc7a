//! The segments and manifest pages in the bucket, and reads of them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use strandline_log::LeaderEpochs;
use strandline_metadata::RemoteLogImage;
use strandline_tiering::lineage::{holder, lineage_of};
use strandline_tiering::manifest::ManifestPage;
use strandline_tiering::table::rows_start;
use strandline_types::{
    EpochStart, ObjectKind, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicId,
};

use super::Record;

/// The log object with its side object, a segment in a bundle, or a page.
#[derive(Clone, Debug)]
pub struct Object {
    /// As its writer has described it.
    pub entry: RemoteLogSegmentMetadata,
    pub name: ObjectName,
    pub bundle: Option<RemoteLogSegmentId>,
    pub records: Vec<Record>,
    /// In a Parquet file, the records below have no rows.
    pub rows_from: i64,
    pub lineage: LeaderEpochs,
    pub page: Option<Arc<ManifestPage>>,
}

impl Object {
    pub fn segment(
        entry: &RemoteLogSegmentMetadata,
        records: Vec<Record>,
        lineage: LeaderEpochs,
    ) -> Self {
        let (extent, kind) = entry.extents().next().unwrap();
        Self {
            name: entry.object_of(extent, kind),
            bundle: entry.bundle(),
            entry: entry.clone(),
            records,
            rows_from: 0,
            lineage,
            page: None,
        }
    }

    /// The object as a broker writes it that knows `log`.
    pub fn with_rows(self, log: Option<&Arc<RemoteLogImage>>) -> Self {
        let offsets = self.entry.base_offset..self.entry.end_offset;
        let rows_from = log.map_or(0, |log| rows_start(log, offsets));
        Self { rows_from, ..self }
    }

    pub fn page(entry: &RemoteLogSegmentMetadata, page: Arc<ManifestPage>) -> Self {
        let key = entry.key(ObjectKind::Page);
        Self {
            name: ObjectName { store: None, key },
            page: Some(page),
            ..Self::segment(entry, Vec::new(), LeaderEpochs::default())
        }
    }
}

/// The id that a segment has in its source and in all clones.
pub fn place(id: RemoteLogSegmentId, topic: TopicId) -> RemoteLogSegmentId {
    id.in_clone(topic, TopicId(uuid::Uuid::nil()))
}

pub fn place_of(entry: &RemoteLogSegmentMetadata) -> RemoteLogSegmentId {
    place(entry.id, entry.partition.topic_id)
}

/// The result of a read of an offset.
pub enum Found {
    Record(Record),
    /// A committed entry says that no replica has the record.
    Gap,
    Nothing,
}

impl Found {
    pub fn record(self) -> Option<Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Gap | Self::Nothing => None,
        }
    }
}

#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: BTreeMap<RemoteLogSegmentId, Object>,
    /// Pages that only the oracle can still read.
    pub lost: HashSet<RemoteLogSegmentId>,
}

impl Bucket {
    pub fn put(&mut self, objects: impl IntoIterator<Item = Object>) {
        let placed = objects.into_iter().map(|new| (place_of(&new.entry), new));
        self.objects.extend(placed);
    }

    pub fn get(&self, entry: &RemoteLogSegmentMetadata) -> Option<&Object> {
        self.objects.get(&place_of(entry))
    }

    pub fn page(&self, entry: &RemoteLogSegmentMetadata) -> Option<Arc<ManifestPage>> {
        let object = self.get(entry)?;
        let page = object.page.clone()?;
        if object.entry.partition == entry.partition {
            return Some(page);
        }
        Some(Arc::new((*page).clone().seen_by(entry.partition.topic_id)))
    }

    /// The entry itself, or the segments of its page.
    pub fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Option<Vec<RemoteLogSegmentMetadata>> {
        match entry.page() {
            Some(_) => Some(self.page(entry)?.named_by(entry)),
            None => Some(vec![entry.clone()]),
        }
    }

    pub fn record(&self, segment: &RemoteLogSegmentMetadata, offset: i64) -> Option<Record> {
        let records = &self.get(segment)?.records;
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
        let record = match log.and_then(|log| holder(log.readable_around(offset), offset, lineage))
        {
            Some((entry, _)) if entry.is_gap() => return Found::Gap,
            Some((entry, _)) if entry.page().is_some() => {
                let page = self.get(entry).and_then(|object| object.page.as_ref());
                let held = page.and_then(|page| page.holder(entry, offset, lineage));
                held.and_then(|(segment, _)| self.record(segment, offset))
            }
            held => held.and_then(|(segment, _)| self.record(segment, offset)),
        };
        record.map_or(Found::Nothing, Found::Record)
    }

    /// The lineage in the side object of the segment before `offset`.
    pub fn lineage_at(&self, log: &RemoteLogImage, offset: i64) -> Option<LeaderEpochs> {
        let entry = log.segment_for(offset - 1)?;
        if entry.is_gap() {
            return Some(LeaderEpochs::from_entries(lineage_of(log.readable())));
        }
        let segments = self.segments_of(entry)?;
        let segment = segments
            .iter()
            .rfind(|s| (s.base_offset..s.end_offset).contains(&(offset - 1)))?;
        let mut lineage = self.get(segment)?.lineage.clone();
        lineage.truncate_from_end(segment.end_offset);
        Some(lineage)
    }
}
