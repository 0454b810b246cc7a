//! One manifest for each manifest page, and one for the other segments of each partition. So a new
//! segment changes one manifest, however many segments the topic has.

use std::collections::{BTreeMap, HashMap};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::{StreamExt, TryStreamExt};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_table::FileFacts;
use strandline_table::iceberg::{DataFile, manifest, note_of};
use strandline_types::{Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicId};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::spans::{Fit, Span, spans_of_log};
use super::{TableError, TableStore, key_of};
use crate::cache::{ChunkCache, FetchError};
use crate::crc32c;

/// Side objects that one manifest reads at the same time.
const SIDES_AT_ONCE: usize = 4;
/// A manifest names at most so many ranges. The last one takes in all further ranges.
const MAX_MISSING_RANGES: usize = 32;

const NOT_CONVERTED: &str = "the segment is not converted yet";
const NOT_REWRITTEN: &str = "the segment was cut, and is not rewritten yet";
const NO_ROWS: &str = "the batches are stored without rows";
const UNREADABLE: &str = "a side object or a manifest page is lost";
const NOT_UPLOADED: &str = "the segment is not uploaded yet";
const SEVERAL: &str = "some of these offsets are missing, for several reasons";

/// Offsets below a partition's end in the table whose records the table may lack.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct MissingOffsets {
    #[n(0)]
    pub partition: i32,
    #[n(1)]
    pub start_offset: Offset,
    /// Exclusive.
    #[n(2)]
    pub end_offset: Offset,
    #[n(3)]
    pub reason: String,
}

/// The entries that one manifest stands for.
pub(super) struct Part {
    pub partition: i32,
    spans: Vec<Span>,
    /// The offsets between the partition's entries that no entry has.
    holes: Vec<(Offset, Offset)>,
    pub signature: u64,
}

pub(super) fn parts_of(image: &ClusterImage, topic: TopicId) -> Vec<Part> {
    let mut parts = Vec::new();
    for (id, log) in image.remote_states_of(topic) {
        let all = spans_of_log(log);
        let neighbours = all.array_windows();
        let holes = neighbours.map(|[first, second]| (first.entry.end_offset, second.start));
        let holes: Vec<_> = holes.filter(|(start, end)| start < end).collect();
        let (pages, others): (Vec<_>, _) = all.into_iter().partition(|s| s.entry.page().is_some());
        let pages = pages.into_iter().map(|page| (vec![page], Vec::new()));
        let groups = pages.chain([(others, holes)]);
        let filled = groups.filter(|(spans, holes)| !spans.is_empty() || !holes.is_empty());
        parts.extend(filled.map(|(spans, holes)| Part {
            partition: id.partition,
            signature: holes.iter().fold(Span::signature(&spans), |sum, hole| {
                sum.rotate_left(1) ^ (hole.0 as u64) ^ (hole.1 as u64).rotate_left(32)
            }),
            spans,
            holes,
        }));
    }
    parts
}

/// The record of a manifest, in the note of the manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Manifest {
    #[n(0)]
    pub partition: i32,
    /// Of its [`Part`].
    #[n(1)]
    pub signature: u64,
    #[n(2)]
    pub offsets: (Offset, Offset),
    /// The name and the length of the object. A manifest without files has none.
    #[n(3)]
    pub object: Option<(String, u64)>,
    #[n(4)]
    pub version: i64,
    #[n(5)]
    pub files: u64,
    #[n(6)]
    pub rows: u64,
    #[n(7)]
    pub file_bytes: u64,
    /// The bytes that the files would have as plain segments.
    #[n(8)]
    pub segment_bytes: u64,
    /// The segments that are not Parquet files.
    #[n(9)]
    pub plain_segments: u64,
    #[n(10)]
    pub missing: Vec<MissingOffsets>,
}

impl Manifest {
    /// `sizes` has the objects of the table.
    pub fn is_among(&self, sizes: &BTreeMap<String, u64>) -> bool {
        let object = self.object.as_ref();
        object.is_none_or(|(name, bytes)| sizes.get(name) == Some(bytes))
    }

    /// A lost object may be repaired without a change of the metadata.
    pub fn is_final(&self) -> bool {
        let mut reasons = self.missing.iter().map(|range| range.reason.as_str());
        reasons.all(|reason| reason != UNREADABLE)
    }

    fn add_missing(&mut self, start_offset: Offset, end_offset: Offset, reason: &str) {
        let is_full = self.missing.len() >= MAX_MISSING_RANGES;
        match self.missing.last_mut() {
            _ if start_offset >= end_offset => {}
            Some(last) if last.end_offset == start_offset && last.reason == reason => {
                last.end_offset = end_offset;
            }
            Some(last) if is_full => {
                last.start_offset = last.start_offset.min(start_offset);
                last.end_offset = last.end_offset.max(end_offset);
                let is_lost = [last.reason.as_str(), reason].contains(&UNREADABLE);
                last.reason = if is_lost { UNREADABLE } else { SEVERAL }.into();
            }
            _ => self.missing.push(MissingOffsets {
                partition: self.partition,
                start_offset,
                end_offset,
                reason: reason.into(),
            }),
        }
    }

    /// Returns whether the file belongs into the table.
    fn add_segment(&mut self, span: &Span, facts: Option<&FileFacts>) -> bool {
        let (start, end) = (span.start, span.entry.end_offset);
        let Some(facts) = facts else {
            if span.entry.id.format().is_parquet() {
                self.add_missing(start, end, UNREADABLE);
            } else if !span.entry.is_gap() {
                self.plain_segments += 1;
                self.add_missing(start, end, NOT_CONVERTED);
            }
            return false;
        };
        match span.fit(facts) {
            Fit::Exact => {}
            Fit::LacksRows => self.add_missing(start, facts.rows_from.min(end), NOT_REWRITTEN),
            Fit::HasOtherRows => {
                self.add_missing(start, end, NOT_REWRITTEN);
                return false;
            }
        }
        for (first, until) in &facts.omitted {
            self.add_missing(start.max(*first), end.min(*until), NO_ROWS);
        }
        if facts.rows > 0 {
            self.files += 1;
            self.rows += facts.rows;
            self.file_bytes += span.entry.log_bytes();
            self.segment_bytes += facts.segment_bytes;
        }
        facts.rows > 0
    }
}

/// The text of a note: CBOR and its CRC-32C, in Base64.
pub(super) fn encode_note(value: &impl Encode<()>) -> String {
    // Encoding into memory cannot fail.
    let mut cbor = minicbor::to_vec(value).unwrap_or_default();
    cbor.extend(crc32c(&cbor).to_be_bytes());
    BASE64_STANDARD.encode(cbor)
}

/// `None` unless the Avro file has an intact note.
pub(super) fn decode_note<T: for<'a> Decode<'a, ()>>(file: &[u8]) -> Option<T> {
    let bytes = BASE64_STANDARD.decode(note_of(file)?).ok()?;
    let (cbor, crc) = bytes.split_last_chunk()?;
    minicbor::decode(cbor)
        .ok()
        .filter(|_| crc32c(cbor).to_be_bytes() == *crc)
}

/// The facts about a Parquet file, from its side object. `None` for a plain segment.
pub async fn facts_of(
    cache: &ChunkCache,
    segment: &RemoteLogSegmentMetadata,
) -> Result<Option<FileFacts>, FetchError> {
    if !segment.id.format().is_parquet() {
        return Ok(None);
    }
    let summary = cache.side_head(segment).await?.parquet_summary();
    Ok(summary.map(|summary| summary.facts))
}

/// `None` if the object is lost. An outage is an error, so the table stays as it was.
fn unless_lost<T>(read: Result<T, FetchError>) -> Result<Option<T>, FetchError> {
    match read {
        Err(error @ FetchError::Store { .. }) => Err(error),
        read => Ok(read.ok()),
    }
}

type KnownFacts = HashMap<RemoteLogSegmentId, FileFacts>;

impl Part {
    pub fn overlaps(&self, manifest: &Manifest) -> bool {
        let (start, end) = self.offsets();
        manifest.partition == self.partition
            && manifest.offsets.0 < end
            && start < manifest.offsets.1
    }

    fn offsets(&self) -> (Offset, Offset) {
        let start = self.spans.first().map_or(0, |span| span.start);
        (start, self.spans.last().map_or(0, |s| s.entry.end_offset))
    }

    /// Writes the manifest, unless it would equal one of the `earlier` ones. Their notes spare the
    /// reads of side objects.
    pub async fn write(
        &self,
        store: &TableStore,
        own_reads: &Semaphore,
        topic: TopicId,
        version: i64,
        earlier: Vec<Manifest>,
    ) -> Result<Manifest, TableError> {
        let mut record = Manifest {
            partition: self.partition,
            signature: self.signature,
            offsets: self.offsets(),
            version,
            ..Manifest::default()
        };
        let mut spans = Vec::new();
        for span in &self.spans {
            match unless_lost(store.cache.segments_of(&span.entry).await)? {
                Some(segments) => spans.extend(span.split(&segments)),
                None => record.add_missing(span.start, span.entry.end_offset, UNREADABLE),
            }
        }
        let facts = read_facts(store, own_reads, topic, &spans, &earlier).await?;
        let mut files = Vec::new();
        for span in &spans {
            let segment = &span.entry;
            let facts = facts.get(&segment.id);
            if record.add_segment(span, facts)
                && let Some((facts, (extent, kind))) = facts.zip(segment.extents().next())
            {
                let object = segment.object_of(extent, kind);
                files.push(DataFile {
                    url: store.stores.locate(&object)?.0.url_of(&object.key),
                    bytes: extent.length,
                    partition: self.partition,
                    facts,
                });
            }
        }
        for (start, end) in &self.holes {
            record.add_missing(*start, *end, NOT_UPLOADED);
        }
        let is_same = |old: &Manifest| {
            (old.signature, old.files, &old.missing)
                == (self.signature, record.files, &record.missing)
        };
        if let Some(same) = earlier.into_iter().find(is_same) {
            return Ok(same);
        }
        if !files.is_empty() {
            let name = format!(
                "{}-{version}-{}.avro",
                self.partition,
                Uuid::new_v4().simple()
            );
            let bytes = manifest(&files, version, &encode_note(&facts))?;
            record.object = Some((name.clone(), bytes.len() as u64));
            store.put(&key_of(topic, &name), bytes).await?;
        }
        Ok(record)
    }
}

/// The facts of those segments that are Parquet files and have a side object.
async fn read_facts(
    store: &TableStore,
    own_reads: &Semaphore,
    topic: TopicId,
    spans: &[Span],
    earlier: &[Manifest],
) -> Result<KnownFacts, TableError> {
    let mut known = KnownFacts::new();
    for (name, _) in earlier.iter().filter_map(|old| old.object.as_ref()) {
        let file = store.get(&key_of(topic, name)).await?;
        known.extend(
            file.and_then(|file| decode_note(&file))
                .unwrap_or_else(KnownFacts::new),
        );
    }
    let mut facts = KnownFacts::new();
    let mut reads = Vec::new();
    for segment in spans.iter().map(|span| &span.entry) {
        match known.remove(&segment.id) {
            Some(found) => drop(facts.insert(segment.id, found)),
            None if segment.id.format().is_parquet() => reads.push(async move {
                let _permits = (own_reads.acquire().await, store.side_reads.acquire().await);
                let found = unless_lost(facts_of(&store.cache, segment).await)?;
                Ok::<_, FetchError>(found.flatten().map(|found| (segment.id, found)))
            }),
            None => {}
        }
    }
    let reads = futures::stream::iter(reads).buffer_unordered(SIDES_AT_ONCE);
    facts.extend(reads.try_collect::<Vec<_>>().await?.into_iter().flatten());
    Ok(facts)
}
