//! The schema of a table, and its metadata file.

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub(super) const PARTITION_ID: i64 = 1;
pub(super) const OFFSET_ID: i64 = 2;
pub(super) const TIMESTAMP_ID: i64 = 3;
const LAST_COLUMN_ID: i64 = 11;
/// The ids of partition fields begin behind this.
const LAST_PARTITION_ID: i64 = 999;

pub struct Snapshot {
    pub version: i64,
    pub timestamp_ms: i64,
    pub manifest_list_url: String,
    pub files: u64,
    pub rows: u64,
    pub bytes: u64,
}

/// The same as the schema of the Parquet files.
pub(super) fn schema() -> Value {
    let field = |id: i64, name: &str, is_required: bool, kind: Value| json!({"id": id, "name": name, "required": is_required, "type": kind});
    let header = json!({"type": "struct", "fields": [
        field(10, "key", true, "string".into()),
        field(11, "value", false, "binary".into()),
    ]});
    let headers =
        json!({"type": "list", "element-id": 9, "element-required": true, "element": header});
    json!({"type": "struct", "schema-id": 0, "fields": [
        field(PARTITION_ID, "partition", true, "int".into()),
        field(OFFSET_ID, "offset", true, "long".into()),
        field(TIMESTAMP_ID, "timestamp", false, "timestamptz".into()),
        field(4, "key", false, "binary".into()),
        field(5, "value", false, "string".into()),
        field(6, "value_bytes", false, "binary".into()),
        field(7, "headers", true, headers),
        field(8, "value_json", false, "string".into()),
    ]})
}

pub fn table_metadata(
    uuid: &str,
    url: &str,
    snapshot: &Snapshot,
    properties: &BTreeMap<&str, String>,
) -> Value {
    let version = snapshot.version;
    json!({
        "format-version": 2,
        "table-uuid": uuid,
        "location": url,
        "last-sequence-number": version,
        "last-updated-ms": snapshot.timestamp_ms,
        "last-column-id": LAST_COLUMN_ID,
        "current-schema-id": 0,
        "schemas": [schema()],
        "default-spec-id": 0,
        "partition-specs": [{"spec-id": 0, "fields": []}],
        "last-partition-id": LAST_PARTITION_ID,
        "default-sort-order-id": 0,
        "sort-orders": [{"order-id": 0, "fields": []}],
        "properties": properties,
        "current-snapshot-id": version,
        "refs": {"main": {"snapshot-id": version, "type": "branch"}},
        "snapshots": [{
            "snapshot-id": version,
            "sequence-number": version,
            "timestamp-ms": snapshot.timestamp_ms,
            "manifest-list": snapshot.manifest_list_url,
            "schema-id": 0,
            "summary": {
                "operation": "overwrite",
                "total-data-files": snapshot.files.to_string(),
                "total-records": snapshot.rows.to_string(),
                "total-files-size": snapshot.bytes.to_string(),
                "total-delete-files": "0",
                "total-position-deletes": "0",
                "total-equality-deletes": "0",
            },
        }],
        "snapshot-log": [{"snapshot-id": version, "timestamp-ms": snapshot.timestamp_ms}],
        "metadata-log": [],
    })
}
