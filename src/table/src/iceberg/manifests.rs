//! Manifests and manifest lists. The field ids are those of the specification.

use std::io;

use serde_json::{Value, json};

use super::avro::{container, put_by_field, put_bytes, put_present};
use super::metadata::{OFFSET_ID, PARTITION_ID, TIMESTAMP_ID, schema};
use crate::FileFacts;
use crate::varint::put_signed;

/// The status of every entry. A table has no earlier snapshot to which files could be added.
const EXISTING: i64 = 0;
const DATA: i64 = 0;

pub struct DataFile<'a> {
    pub url: String,
    pub bytes: u64,
    pub partition: i32,
    pub facts: &'a FileFacts,
}

pub struct ManifestFile {
    pub url: String,
    pub bytes: u64,
    /// The version of the table for which the manifest was written.
    pub version: i64,
    pub files: u64,
    pub rows: u64,
}

fn field(name: &str, id: i32, kind: impl Into<Value>) -> Value {
    json!({"name": name, "field-id": id, "type": kind.into()})
}

fn optional(name: &str, id: i32, kind: impl Into<Value>) -> Value {
    json!({"name": name, "field-id": id, "type": ["null", kind.into()], "default": null})
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn by_field(name: &str, id: i32, (key_id, value_id): (i32, i32), kind: &str) -> Value {
    let pair = [field("key", key_id, "int"), field("value", value_id, kind)];
    let items = record(&format!("k{key_id}_v{value_id}"), &pair);
    let array = json!({"type": "array", "logicalType": "map", "items": items});
    optional(name, id, array)
}

fn entry_schema() -> Value {
    let data_file = [
        field("content", 134, "int"),
        field("file_path", 100, "string"),
        field("file_format", 101, "string"),
        field("partition", 102, record("r102", &[])),
        field("record_count", 103, "long"),
        field("file_size_in_bytes", 104, "long"),
        by_field("value_counts", 109, (119, 120), "long"),
        by_field("null_value_counts", 110, (121, 122), "long"),
        by_field("lower_bounds", 125, (126, 127), "bytes"),
        by_field("upper_bounds", 128, (129, 130), "bytes"),
    ];
    let entry = [
        field("status", 0, "int"),
        optional("snapshot_id", 1, "long"),
        optional("sequence_number", 3, "long"),
        optional("file_sequence_number", 4, "long"),
        field("data_file", 2, record("r2", &data_file)),
    ];
    record("manifest_entry", &entry)
}

pub fn manifest(files: &[DataFile<'_>], version: i64, note: &str) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    for file in files {
        put_entry(&mut records, file, version);
    }
    let table_schema = schema().to_string();
    let properties = [
        ("schema", table_schema.as_str()),
        ("schema-id", "0"),
        ("partition-spec", "[]"),
        ("partition-spec-id", "0"),
        ("format-version", "2"),
        ("content", "data"),
    ];
    container(&entry_schema(), &properties, note, (files.len(), &records))
}

fn put_entry(out: &mut Vec<u8>, file: &DataFile<'_>, version: i64) {
    let facts = file.facts;
    put_signed(out, EXISTING);
    // The snapshot id and both sequence numbers.
    for _ in 0..3 {
        put_present(out);
        put_signed(out, version);
    }
    put_signed(out, DATA);
    put_bytes(out, file.url.as_bytes());
    put_bytes(out, b"PARQUET");
    put_signed(out, facts.rows as i64);
    put_signed(out, file.bytes as i64);
    for counts in [[facts.rows; 3], [0, 0, facts.null_timestamps]] {
        let ids = [PARTITION_ID, OFFSET_ID, TIMESTAMP_ID];
        let counts: Vec<_> = ids.into_iter().zip(counts).collect();
        put_by_field(out, &counts, |out, count| put_signed(out, *count as i64));
    }
    let ends: [fn((i64, i64)) -> i64; 2] = [|bounds| bounds.0, |bounds| bounds.1];
    for end in ends {
        let mut bounds = vec![(PARTITION_ID, file.partition.to_le_bytes().to_vec())];
        for (id, range) in [(OFFSET_ID, facts.offsets), (TIMESTAMP_ID, facts.timestamps)] {
            bounds.extend(range.map(|range| (id, end(range).to_le_bytes().to_vec())));
        }
        put_by_field(out, &bounds, |out, bytes| put_bytes(out, bytes));
    }
}

fn list_schema() -> Value {
    let partition_summary = [
        field("contains_null", 509, "boolean"),
        optional("contains_nan", 518, "boolean"),
        optional("lower_bound", 510, "bytes"),
        optional("upper_bound", 511, "bytes"),
    ];
    let items = record("r508", &partition_summary);
    let partitions = json!({"type": "array", "element-id": 508, "items": items});
    let fields = [
        field("manifest_path", 500, "string"),
        field("manifest_length", 501, "long"),
        field("partition_spec_id", 502, "int"),
        field("content", 517, "int"),
        field("sequence_number", 515, "long"),
        field("min_sequence_number", 516, "long"),
        field("added_snapshot_id", 503, "long"),
        field("added_files_count", 504, "int"),
        field("existing_files_count", 505, "int"),
        field("deleted_files_count", 506, "int"),
        field("added_rows_count", 512, "long"),
        field("existing_rows_count", 513, "long"),
        field("deleted_rows_count", 514, "long"),
        optional("partitions", 507, partitions),
    ];
    record("manifest_file", &fields)
}

pub fn manifest_list(manifests: &[ManifestFile], version: i64, note: &str) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    for manifest in manifests {
        put_bytes(&mut records, manifest.url.as_bytes());
        let identity = [manifest.bytes as i64, 0, DATA];
        let files = [0, manifest.files as i64, 0];
        let rows = [0, manifest.rows as i64, 0];
        for number in [identity, [manifest.version; 3], files, rows].as_flattened() {
            put_signed(&mut records, *number);
        }
        // An empty array of partition summaries.
        put_present(&mut records);
        put_signed(&mut records, 0);
    }
    let version = version.to_string();
    let properties = [
        ("snapshot-id", version.as_str()),
        ("sequence-number", version.as_str()),
        ("format-version", "2"),
    ];
    let records = (manifests.len(), records.as_slice());
    container(&list_schema(), &properties, note, records)
}
