//! Cluster links between two Strandline clusters. `tests/compat/link.sh` has Kafka as the source.

mod compaction;
mod divergence;
mod faults;
mod gaps;
mod groups;
mod large_batches;
mod migration;
mod parquet;
mod readiness;
mod waves;

use std::time::Duration;

use serde_json::{Value, json};
use strandline_client::{
    ClientOptions, Cluster, Consumer, ConsumerOptions, commit_offsets, committed, list_offsets,
};
use strandline_wire::batch::Record;

use crate::coordinators::transactions::{committed_values, producer, record};
use crate::recovery::{
    TOPIC_RESOURCE, filled, offset_of, post, request, values_of, wait_for_offset,
};
use crate::replica::compaction_settings::set;
use crate::replica::log_starts::delete_records;
use crate::*;

pub(crate) const SERVERS: &str = "strandline.link.old.bootstrap.servers";
const CREATE: &str = "/links?name=old&topics=.*";

/// Keeps its address over restarts.
async fn start_source(properties: &[(&str, &str)]) -> TestBroker {
    let mut source = TestBroker::start(properties).await;
    source.set_property("listeners", &format!("PLAINTEXT://{}", source.address()));
    source
}

async fn act(target: &TestBroker, action: &str) {
    post(target, &format!("/links/state?name=old&action={action}")).await;
}

/// Waits until the text at `pointer` in the link's status contains `expected`.
pub(crate) async fn shows(http: &str, pointer: &str, expected: &str) {
    let last = std::sync::Mutex::new(Value::Null);
    let shown = strandline_tests::within(strandline_tests::PATIENCE, expected, async || {
        let (_, links) = request(http, "GET /links?name=old", "").await;
        let is_shown = links[0]
            .pointer(pointer)
            .is_some_and(|part| part.to_string().contains(expected));
        *last.lock().unwrap() = links;
        is_shown.then_some(())
    });
    assert!(
        shown.await.is_ok(),
        "{pointer} lacks {expected}: {}",
        last.lock().unwrap()
    );
}

async fn rejects(target: &TestBroker, line: &str, expected: &str) {
    let (status, body) = request(&target.http_address(), line, "").await;
    assert!(
        status != 200 && body.to_string().contains(expected),
        "{line}: {body}"
    );
}

/// Partition 0, which must end with a record that every consumer sees. `None` while it has no leader.
async fn consume(bootstrap: &str, topic: &str, read_committed: bool) -> Option<Vec<Record>> {
    let cluster = Cluster::new(bootstrap, ClientOptions::default());
    let ends = list_offsets(&cluster, &[(topic.into(), 0)].into(), LATEST)
        .await
        .ok()?;
    let (end, _) = ends.into_values().next()?;
    let options = ConsumerOptions {
        read_committed,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::assign(cluster, topic, 0, None, EARLIEST, options);
    let mut records: Vec<Record> = Vec::new();
    while records.last().is_none_or(|last| last.offset + 1 < end) {
        let polled = consumer
            .poll(Duration::from_secs(2))
            .await
            .ok()
            .filter(|polled| !polled.is_empty())?;
        records.extend(polled.into_iter().map(|consumed| consumed.record));
    }
    Some(records)
}

async fn becomes_equal(source: &str, target: &str, topic: &str) {
    for read_committed in [false, true] {
        let expected = eventually("the source is read", || {
            consume(source, topic, read_committed)
        })
        .await;
        eventually(
            &format!("the mirror {topic} has the source's records"),
            || async { (consume(target, topic, read_committed).await? == expected).then_some(()) },
        )
        .await;
    }
}
