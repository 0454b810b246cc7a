//! Topics whose remote segments are Parquet files. `tests/system/cost` has real clients and query engines.

mod catalog;
mod conversions;
mod operators;
mod reads;
mod recovery;
#[path = "../../harness/table.rs"]
mod table;

use std::time::Duration;

use serde_json::Value;
use strandline_wire::batch::{RecordHeader, Records, split_batches, verify_crc};

pub(crate) use self::catalog::framed;
use self::table::{Row, property, rows_of};
use crate::recovery::{TOPIC_RESOURCE, filled, offset_of, request, wait_for_offset};
use crate::remote::manifest_pages::objects;
use crate::replica::compaction_settings::set;
use crate::*;

const FORMAT: &str = "strandline.remote.format";
pub(crate) const PARQUET: (&str, &str) = (FORMAT, "parquet");
const SEGMENT: (&str, &str) = (FORMAT, "segment");
pub(crate) const JSON: (&str, &str) = ("strandline.table.json", "true");
pub(crate) const TABLE: [(&str, &str); 4] = [TIERED[0], TIERED[1], TIERED[2], PARQUET];
/// Each batch is uploaded at once, and leaves the disk.
pub(crate) const PROMPT: [(&str, &str); 4] = [
    TIERED[0],
    ("segment.ms", "1"),
    ("local.retention.ms", "1"),
    ("retention.ms", "-1"),
];
const FILE_RETENTION: &str = "strandline.table.file.retention.ms";
pub(crate) const QUICK_TABLES: [(&str, &str); 3] = [
    ("strandline.table.interval.ms", "100"),
    (FILE_RETENTION, "0"),
    ("log.retention.check.interval.ms", "50"),
];

async fn start(properties: &[(&str, &str)]) -> TestBroker {
    TestBroker::start_tiered(&[&QUICK_TABLES, properties].concat()).await
}

/// Text, binary and null values, with and without keys and headers.
fn varied(number: usize) -> RecordToWrite {
    let header = |value: Option<&'static str>| RecordHeader {
        key: "trace".into(),
        value: value.map(Bytes::from),
    };
    RecordToWrite {
        timestamp: timestamp(number % 3000),
        key: (!number.is_multiple_of(7)).then(|| format!("key{}", number % 50).into()),
        value: match number % 11 {
            0 => None,
            1 => Some(vec![0xff, number as u8].into()),
            2 => Some(Bytes::new()),
            _ => Some(format!(r#"{{"number":{number},"text":"größer {:150}"}}"#, "").into()),
        },
        headers: [header(Some("a")), header(None)][..number % 3].to_vec(),
    }
}

/// Writes batches of ten [`varied`] records, with each codec in turn.
async fn write_varied(client: &mut Client, topic: &str, numbers: std::ops::Range<usize>) {
    use Compression::{Gzip, Lz4, None, Snappy, Zstd};
    for first in numbers.step_by(10) {
        let records = Vec::from_iter((first..first + 10).map(varied));
        let codec = [None, Lz4, None, Gzip, Snappy, None, Zstd][first / 10 % 7];
        client.produce(topic, 0, codec, &records).await.unwrap();
    }
}

/// A batch without the fields that a new compression changes.
type Batch = (strandline_wire::batch::BatchHeader, Vec<Record>);

/// All batches of partition 0, aborted ones and markers too.
async fn batches(client: &mut Client, topic: &str) -> Vec<Batch> {
    let mut offset = client.list_offset(topic, 0, EARLIEST).await.unwrap();
    let end = client.list_offset(topic, 0, LATEST).await.unwrap();
    let mut all = Vec::new();
    while offset < end {
        let wait = Duration::from_millis(500);
        let bytes = client.fetch_bytes(topic, 0, offset, 100_000, wait).await;
        let bytes = bytes.unwrap();
        for (at, mut header) in split_batches(&bytes).map(Result::unwrap) {
            let batch = &bytes[at..at + header.size()];
            verify_crc(&header, batch).unwrap();
            let mut records = Records::new(header, batch).unwrap();
            let records = std::iter::from_fn(|| records.next_record().unwrap()).collect();
            offset = header.end_offset();
            if header.attributes & 7 != 0 {
                (header.crc, header.batch_length) = (0, 0);
            }
            all.push((header, records));
        }
    }
    all
}

/// The records of a topic without transactions.
async fn records(broker: &TestBroker, topic: &str) -> Vec<Record> {
    let start = offset_of(broker, topic, EARLIEST).await;
    let all = batches(&mut broker.client().await, topic).await;
    let all = all.into_iter().flat_map(|(_, records)| records);
    all.filter(|record| record.offset >= start).collect()
}

/// The table's metadata from the catalog, once partition 0 ends at `end` or later and lacks nothing.
pub(crate) async fn complete_table(address: &str, topic: &str, end: i64) -> Option<Value> {
    let line = format!("GET /iceberg/v1/namespaces/kafka/tables/{topic}");
    let (status, mut table) = request(address, &line, "").await;
    let metadata = (status == 200).then(|| table["metadata"].take())?;
    let is_complete = property(&metadata, "strandline.missing-offsets") == serde_json::json!([])
        && property(&metadata, "strandline.end-offsets")["0"].as_i64() >= Some(end);
    is_complete.then_some(metadata)
}

/// The rows of a complete table in a directory.
async fn rows(address: &str, topic: &str, end: i64) -> Vec<Row> {
    eventually("the table is complete", || async {
        let metadata = complete_table(address, topic, end).await?;
        let get = |url: &str| Some(std::fs::read(url.strip_prefix("file://")?).ok()?.into());
        rows_of(&metadata, get).ok()
    })
    .await
}

/// Waits until the table has these records and no others.
async fn expect_table(address: &str, topic: &str, expected: &[Record]) {
    let end = expected.last().map_or(0, |record| record.offset + 1);
    eventually("the table has the records", || async {
        let rows = rows(address, topic, end).await;
        let found = rows.iter().map(|row| &row.record);
        found.eq(expected).then_some(())
    })
    .await;
}

/// The numbers of Parquet files and of plain segments in the bucket.
fn formats(broker: &TestBroker) -> (usize, usize) {
    let files = objects(broker, "log").into_iter().flat_map(std::fs::read);
    let (parquet, plain): (Vec<_>, Vec<_>) = files.partition(|file| file.starts_with(b"PAR1"));
    (parquet.len(), plain.len())
}

/// Waits until all objects have one format.
async fn converted(broker: &TestBroker, format: (&str, &str)) {
    eventually("all segments have the format", || async {
        let (parquet, plain) = formats(broker);
        let (wanted, other) = if format == PARQUET {
            (parquet, plain)
        } else {
            (plain, parquet)
        };
        (wanted > 0 && other == 0).then_some(())
    })
    .await;
}

/// Gives the topic `t` these records, of which none stays on the disk.
async fn offloaded_history(broker: &TestBroker, format: (&str, &str), count: usize) -> Vec<Batch> {
    let configs = [TIERED[0], TIERED[1], ("retention.ms", "-1"), format];
    filled(broker, "t", &configs, 0).await;
    let mut client = broker.client().await;
    write_varied(&mut client, "t", 0..count).await;
    let written = batches(&mut client, "t").await;
    set(broker, TOPIC_RESOURCE, "t", &PROMPT).await;
    wait_for_offset(broker, "t", EARLIEST_LOCAL, count as i64).await;
    written
}

fn records_of(batches: &[Batch]) -> Vec<Record> {
    batches.iter().flat_map(|one| one.1.clone()).collect()
}
