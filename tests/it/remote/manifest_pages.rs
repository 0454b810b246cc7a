//! Old segments whose metadata are in pages of the bucket: read, looked up, deleted and repaired like any others.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use strandline_broker::PartitionVerification;
use strandline_client::{Client, ClientError, Connection};
use strandline_tests::{TestBroker, eventually};
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::LATEST_TIERED;

use crate::replica::log_starts::delete_records;
use crate::{delete_topic, fetch_until_result, produce, read_all, timestamp};

/// Each batch of ten records is a segment.
pub const TINY_SEGMENTS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "2200"),
    ("local.retention.bytes", "1"),
    ("retention.ms", "-1"),
];
const RECORDS: usize = 2000;

/// Objects of the cold tier with an extension.
pub fn objects(broker: &TestBroker, extension: &str) -> Vec<PathBuf> {
    fn walk(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.path() {
                path if path.is_dir() => walk(&path, found),
                path => found.push(path),
            }
        }
    }
    let mut found = Vec::new();
    walk(&broker.path().join("remote/segments"), &mut found);
    found.retain(|path| path.extension().is_some_and(|e| e == extension));
    found
}

/// A topic `t` of which all but the newest segments are in a page.
async fn paged() -> (TestBroker, Client, Vec<Bytes>) {
    let broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TINY_SEGMENTS).await.unwrap();
    let values = produce(&mut client, "t", RECORDS, 200).await;
    let copied = tokio::sync::Mutex::new(&mut client);
    eventually(
        "all sealed segments are copied, and the old ones in a page",
        || async {
            let mut client = copied.lock().await;
            let tiered = client.list_offset("t", 0, LATEST_TIERED).await.unwrap();
            let is_copied = tiered == RECORDS as i64 - 11;
            (is_copied && !objects(&broker, "page").is_empty()).then_some(())
        },
    )
    .await;
    (broker, client, values)
}

async fn verify(broker: &TestBroker) -> PartitionVerification {
    let page = broker.http_get("/tier/verify?topic=t").await;
    let mut told: Vec<PartitionVerification> = serde_json::from_str(&page).unwrap();
    told.pop().expect("the broker leads the partition")
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_a_page_are_read_looked_up_and_deleted_like_others() {
    let (mut broker, mut client, values) = paged().await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    for number in [0, 9, 10, 777, 1500, RECORDS - 1] {
        let found = client.list_offset("t", 0, timestamp(number)).await.unwrap();
        assert_eq!(found, number as i64);
    }
    let told = verify(&broker).await;
    assert_eq!((told.faults, told.segments), (0, 199), "{told:?}");
    assert!(told.pages >= 1, "{told:?}");

    // A part of the page goes, then the rest of the topic.
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    delete_records(&mut connection, "t", 0, 505).await;
    eventually("the segments below are gone", || async {
        let left = (
            objects(&broker, "log").len(),
            objects(&broker, "side").len(),
        );
        (left == (149, 149)).then_some(())
    })
    .await;
    broker.stop().await;
    broker.resume().await;
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "t", 505).await, values[505..]);
    let told = verify(&broker).await;
    assert_eq!((told.faults, told.segments), (0, 149), "{told:?}");
    delete_topic(&broker.address(), "t").await;
    eventually("nothing is left in the bucket", || async {
        let left = ["log", "side", "page"].map(|extension| objects(&broker, extension).len());
        (left == [0; 3]).then_some(())
    })
    .await;
    broker.stop().await;
}

/// Reads one record; `false` where the store is said to have failed.
async fn reads(client: &mut Client, offset: i64, values: &[Bytes]) -> bool {
    match fetch_until_result(client, "t", offset, 1000).await {
        Ok(records) => {
            let first = records.into_iter().next().expect("a record");
            assert_eq!(first.offset, offset);
            assert_eq!(first.value.as_ref(), values.get(offset as usize));
            true
        }
        Err(ClientError::Broker {
            code: ErrorCode::KafkaStorageError,
            ..
        }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_or_damaged_page_is_an_error_for_its_offsets_and_is_made_anew() {
    let (mut broker, _, values) = paged().await;
    let harms: [fn(&Path); 3] = [
        |page| std::fs::remove_file(page).unwrap(),
        |page| {
            let mut bytes = std::fs::read(page).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(page, bytes).unwrap();
        },
        |page| {
            let bytes = std::fs::read(page).unwrap();
            std::fs::write(page, &bytes[..bytes.len() / 2]).unwrap();
        },
    ];
    for harm in harms {
        // Pages that were read are in memory.
        broker.stop().await;
        let pages = objects(&broker, "page");
        assert!(!pages.is_empty());
        pages.iter().for_each(|page| harm(page));
        broker.resume().await;
        let mut client = broker.client().await;
        assert!(
            !reads(&mut client, 100, &values).await,
            "it cannot be known"
        );
        assert!(reads(&mut client, RECORDS as i64 - 15, &values).await);
        let reader = tokio::sync::Mutex::new(client);
        eventually("the leader makes the page anew", || async {
            reads(&mut *reader.lock().await, 100, &values)
                .await
                .then_some(())
        })
        .await;
        assert_eq!(read_all(&mut *reader.lock().await, "t", 0).await, values);
        let told = verify(&broker).await;
        assert_eq!((told.faults, told.segments), (0, 199), "{told:?}");
    }
    broker.stop().await;
}
