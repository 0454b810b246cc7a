//! Writes and reads the values `value-N` in partition 0 of a topic, at whichever broker leads.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use strandline_client::{Client, ClientError};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use crate::{PATIENCE, TestCluster, eventually, produce_idempotently};

/// Sends the values as one batch of a new idempotent producer, and retries until every in-sync
/// replica has acknowledged the batch.
pub async fn send(cluster: &TestCluster, topic: &str, range: Range<usize>) {
    // Far above the ids that a broker assigns during a test.
    static NEXT_PRODUCER_ID: AtomicI64 = AtomicI64::new(1 << 40);
    let producer_id = NEXT_PRODUCER_ID.fetch_add(1, Ordering::Relaxed);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let record = |value: String| RecordToWrite {
        timestamp: now.as_millis() as i64,
        value: Some(value.into()),
        ..RecordToWrite::default()
    };
    let records: Vec<_> = expected(range).into_iter().map(record).collect();
    eventually("the leader acknowledges the batch", || async {
        let led = cluster.wait_for(topic, "the partition has a leader", |p| p.leader >= 0);
        let address = cluster.address(led.await.leader);
        match produce_idempotently(&address, topic, producer_id, &records).await {
            Err(error) if error.is_retriable() => None,
            result => result.map(Some).unwrap(),
        }
    })
    .await;
}

/// All values of partition 0, in order. While a leader takes over, it is asked again, as any consumer does.
pub async fn read(cluster: &TestCluster, topic: &str) -> Vec<String> {
    eventually("the leader answers reads", || async {
        match read_from_leader(cluster, topic).await {
            Err(error) if error.is_retriable() => None,
            answer => Some(answer.unwrap()),
        }
    })
    .await
}

async fn read_from_leader(cluster: &TestCluster, topic: &str) -> Result<Vec<String>, ClientError> {
    let led = cluster.wait_for(topic, "the partition has a leader", |_| true);
    let mut client = Client::connect(&cluster.address(led.await.leader)).await?;
    let mut offset = client.list_offset(topic, 0, EARLIEST).await?;
    let end = client.list_offset(topic, 0, LATEST).await?;
    let mut values = Vec::new();
    let began = Instant::now();
    while offset < end {
        let wait = Duration::from_secs(5);
        let records = client.fetch(topic, 0, offset, 1 << 20, wait).await?;
        // A response is empty if its wait ends before a remote read does.
        let Some(last) = records.last() else {
            assert!(began.elapsed() < PATIENCE, "no record at offset {offset}");
            continue;
        };
        offset = last.offset + 1;
        let texts = records.iter().map(|r| r.value.clone().unwrap_or_default());
        values.extend(texts.map(|v| String::from_utf8(v.to_vec()).unwrap()));
    }
    Ok(values)
}

pub fn expected(range: Range<usize>) -> Vec<String> {
    range.map(|i| format!("value-{i}")).collect()
}
