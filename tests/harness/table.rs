//! Reads an Iceberg table as a query engine does, with libraries that share no code with the broker.

use bytes::Bytes;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_avro_fast::object_container_file_encoding::Reader;
use serde_json::Value;
use strandline_wire::batch::{Record, RecordHeader};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub partition: i32,
    /// A null timestamp is -1.
    pub record: Record,
    pub json: Option<String>,
}

#[derive(Deserialize)]
struct ListEntry {
    manifest_path: String,
}

#[derive(Deserialize)]
struct ManifestEntry {
    data_file: DataFile,
}

#[derive(Deserialize)]
struct DataFile {
    file_path: String,
    record_count: i64,
    file_size_in_bytes: i64,
}

fn avro<T: DeserializeOwned>(file: &[u8]) -> Vec<T> {
    let mut reader = Reader::from_slice(file).expect("an Avro file");
    let records: Result<_, _> = reader.deserialize().collect();
    records.expect("Avro records")
}

/// The rows by partition and offset. `get` reads an object by its URL; the error names a missing one.
pub fn rows_of(metadata: &Value, get: impl Fn(&str) -> Option<Bytes>) -> Result<Vec<Row>, String> {
    let get = |url: &str| get(url).ok_or(format!("{url} is missing"));
    let list = metadata["snapshots"][0]["manifest-list"].as_str();
    let mut rows = Vec::new();
    for manifest in avro::<ListEntry>(&get(list.ok_or("the table has no snapshot")?)?) {
        for ManifestEntry { data_file } in avro(&get(&manifest.manifest_path)?) {
            let file = get(&data_file.file_path)?;
            assert_eq!(file.len() as i64, data_file.file_size_in_bytes);
            let own = rows_in(file);
            assert_eq!(own.len() as i64, data_file.record_count);
            rows.extend(own);
        }
    }
    rows.sort_by_key(|row| (row.partition, row.record.offset));
    Ok(rows)
}

/// The value of a table property that has JSON.
pub fn property(metadata: &Value, name: &str) -> Value {
    let text = metadata["properties"][name].as_str().expect("a property");
    text.parse().expect("JSON")
}

fn bytes_of(field: &Field) -> Option<Bytes> {
    match field {
        Field::Null => None,
        Field::Str(text) => Some(text.clone().into()),
        Field::Bytes(bytes) => Some(Bytes::copy_from_slice(bytes.data())),
        other => panic!("{other:?} has no bytes"),
    }
}

fn header_of(field: &Field) -> RecordHeader {
    let Field::Group(header) = field else {
        panic!("{field:?} is no header");
    };
    let mut parts = header.get_column_iter().map(|(_, part)| bytes_of(part));
    RecordHeader {
        key: parts.next().flatten().expect("a key"),
        value: parts.next().flatten(),
    }
}

pub fn rows_in(file: Bytes) -> Vec<Row> {
    let reader = SerializedFileReader::new(file).expect("a Parquet file");
    let rows = reader.get_row_iter(None).expect("rows").map(|row| {
        let columns = row.expect("a row").into_columns();
        let fields: Vec<_> = columns.into_iter().map(|(_, field)| field).collect();
        let [
            Field::Int(partition),
            Field::Long(offset),
            timestamp,
            key,
            text,
            binary,
            Field::ListInternal(headers),
            json,
        ] = &fields[..]
        else {
            panic!("{fields:?} has other columns");
        };
        let record = Record {
            offset: *offset,
            timestamp: match timestamp {
                Field::TimestampMicros(micros) => micros / 1000,
                _ => -1,
            },
            key: bytes_of(key),
            value: bytes_of(text).xor(bytes_of(binary)),
            headers: headers.elements().iter().map(header_of).collect(),
        };
        Row {
            partition: *partition,
            record,
            json: bytes_of(json).map(|json| String::from_utf8_lossy(&json).into()),
        }
    });
    rows.collect()
}
