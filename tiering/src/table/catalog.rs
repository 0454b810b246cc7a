//! Finds the current version of a table in the bucket, as Iceberg's Hadoop catalog does: a hint names
//! the version, and the version names its metadata file. So every broker can serve every table.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use strandline_types::{Offset, TimestampMs, TopicId};

use super::manifests::{Manifest, MissingOffsets};
use super::{TableError, TableStore, key_of};

pub(super) const HINT: &str = "version-hint.text";
const END_OFFSETS: &str = "strandline.end-offsets";
const MISSING_OFFSETS: &str = "strandline.missing-offsets";
const SEGMENT_BYTES: &str = "strandline.segment-bytes";
const PLAIN_SEGMENTS: &str = "strandline.plain-segments";

pub(super) fn metadata_name(version: i64) -> String {
    format!("v{version}.metadata.json")
}

pub struct PublishedTable {
    pub version: i64,
    pub metadata_url: String,
    pub metadata: Value,
}

/// The contents of one version of a table, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSummary {
    pub updated_ms: TimestampMs,
    pub rows: u64,
    pub files: u64,
    pub file_bytes: u64,
    /// The bytes that the files would have as plain segments.
    pub segment_bytes: u64,
    /// The segments that are not converted yet.
    pub plain_segments: u64,
    /// By partition; exclusive.
    pub end_offsets: BTreeMap<i32, Offset>,
    pub missing_offsets: Vec<MissingOffsets>,
}

impl TableSummary {
    pub(super) fn of(manifests: &[Manifest], updated_ms: TimestampMs) -> Self {
        let mut summary = Self {
            updated_ms,
            ..Self::default()
        };
        for manifest in manifests {
            summary.rows += manifest.rows;
            summary.files += manifest.files;
            summary.file_bytes += manifest.file_bytes;
            summary.segment_bytes += manifest.segment_bytes;
            summary.plain_segments += manifest.plain_segments;
            let end = summary.end_offsets.entry(manifest.partition).or_default();
            *end = manifest.offsets.1.max(*end);
            summary.missing_offsets.extend(manifest.missing.clone());
        }
        let missing = &mut summary.missing_offsets;
        missing.sort_by_key(|range| (range.partition, range.start_offset));
        missing.dedup_by(|next, last| {
            let continues = (last.partition, last.end_offset, &last.reason)
                == (next.partition, next.start_offset, &next.reason);
            if continues {
                last.end_offset = next.end_offset;
            }
            continues
        });
        summary
    }

    /// The table properties that Iceberg's own metadata lack.
    pub(super) fn properties(&self) -> BTreeMap<&'static str, String> {
        let json = |value: serde_json::Result<String>| value.unwrap_or_default();
        BTreeMap::from([
            (END_OFFSETS, json(serde_json::to_string(&self.end_offsets))),
            (
                MISSING_OFFSETS,
                json(serde_json::to_string(&self.missing_offsets)),
            ),
            (SEGMENT_BYTES, self.segment_bytes.to_string()),
            (PLAIN_SEGMENTS, self.plain_segments.to_string()),
        ])
    }
}

impl PublishedTable {
    /// `None` if the metadata are not those that a broker writes.
    pub fn summary(&self) -> Option<TableSummary> {
        let text = |pointer: String| self.metadata.pointer(&pointer)?.as_str();
        let property = |name: &str| text(format!("/properties/{name}"));
        let total = |name: &str| text(format!("/snapshots/0/summary/total-{name}"));
        Some(TableSummary {
            updated_ms: self.metadata.get("last-updated-ms")?.as_i64()?,
            rows: total("records")?.parse().ok()?,
            files: total("data-files")?.parse().ok()?,
            file_bytes: total("files-size")?.parse().ok()?,
            segment_bytes: property(SEGMENT_BYTES)?.parse().ok()?,
            plain_segments: property(PLAIN_SEGMENTS)?.parse().ok()?,
            end_offsets: serde_json::from_str(property(END_OFFSETS)?).ok()?,
            missing_offsets: serde_json::from_str(property(MISSING_OFFSETS)?).ok()?,
        })
    }

    pub(super) fn manifest_list_url(&self) -> Option<&str> {
        self.metadata
            .pointer("/snapshots/0/manifest-list")?
            .as_str()
    }
}

/// `None` if the bucket has no readable version of the table.
pub async fn load_table(
    store: &TableStore,
    topic: TopicId,
) -> Result<Option<PublishedTable>, TableError> {
    let hint = store.get(&key_of(topic, HINT)).await?;
    let version = hint.and_then(|hint| str::from_utf8(&hint).ok()?.parse::<i32>().ok());
    let Some(version) = version.map(i64::from) else {
        return Ok(None);
    };
    let key = key_of(topic, &metadata_name(version));
    let metadata = store.get(&key).await?;
    let metadata = metadata.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let metadata_url = store.own()?.url_of(&key);
    Ok(metadata.map(|metadata| PublishedTable {
        version,
        metadata_url,
        metadata,
    }))
}
