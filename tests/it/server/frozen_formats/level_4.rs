//! The disk and the bucket that release 0.1.3 left after `kill -9`. They have everything that
//! `level_3` lists, and these topics:
//!
//! | topic | contents |
//! |---|---|
//! | `local` | its last records are only in the flush journal |
//! | `mirrored` | a mirror, with a copied group; the folder `source` is the disk of its source |
//! | `jobs` | two share groups have rejected its first record |
//! | `dlq.written` | the dead letter of the group `written`; that of `waiting` has no topic yet |

use strandline_client::{ClientOptions, Cluster, ShareConsumer, commit_offsets, committed};
use strandline_tests::segment_files;
use strandline_wire::share::AcknowledgeType;

use super::level_3::{AFTER_POINT, BEFORE_POINT, open, prepare, restore};
use super::released_broker::ReleasedBroker;
use super::{KEPT, POSITION, SIZE, values};
use crate::cluster::three_brokers::set_configs;
use crate::coordinators::share_groups::{EARLIEST_FIRST, GROUP_RESOURCE, poll};
use crate::link::{SERVERS, shows};
use crate::recovery::{post, request, values_of, wait_for_offset};
use crate::server::restore::serve;
use crate::*;

const MIRRORED: usize = 800;
const DEAD_LETTER_TOPIC: [(&str, &str); 2] =
    [KEPT, ("errors.deadletterqueue.group.enable", "true")];

fn cluster(address: &str) -> std::sync::Arc<Cluster> {
    Cluster::new(address, ClientOptions::default())
}

fn worker(address: &str, group: &str, member: &str) -> ShareConsumer {
    ShareConsumer::new(cluster(address), group, member.into(), &["jobs".into()])
}

async fn offset_of_moved_group(address: &str) -> Option<i64> {
    let offsets = committed(&cluster(address), "moved", None).await.ok()?;
    Some(offsets.get(&("mirrored".into(), 0))?.offset)
}

pub async fn write(broker: &ReleasedBroker, source: &ReleasedBroker) {
    source.fill("mirrored", &[KEPT], MIRRORED).await;
    let offsets = [(("mirrored".into(), 0), POSITION)].into();
    commit_offsets(&cluster(&source.address), "moved", ("", -1), &offsets)
        .await
        .unwrap();
    let (code, body) = request(&broker.http, "POST /links?name=old&topics=mirrored", "").await;
    assert_eq!(code, 200, "{body}");
    eventually("the link has copied the records and the group", || async {
        let offset = offset_of_moved_group(&broker.address).await?;
        (offset == POSITION && broker.end_offset("mirrored").await == MIRRORED as i64).then_some(())
    })
    .await;

    broker.fill("jobs", &[KEPT], 10).await;
    broker.fill("dlq.written", &DEAD_LETTER_TOPIC, 0).await;
    let mut connection = Connection::open(&broker.address).await.unwrap();
    for group in ["written", "waiting"] {
        let topic = format!("dlq.{group}");
        let configs = [
            EARLIEST_FIRST,
            ("errors.deadletterqueue.topic.name", &topic),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        set_configs(&mut connection, GROUP_RESOURCE, group, &configs).await;
        let mut member = worker(&broker.address, group, "a");
        let records = poll(&mut member, 10).await;
        member.acknowledge(&records[0], AcknowledgeType::Reject);
        member.acknowledge(&records[1], AcknowledgeType::Accept);
        member.commit().await.unwrap();
    }
    eventually("the dead letter is written", || async {
        (broker.end_offset("dlq.written").await == 1).then_some(())
    })
    .await;
}

/// The segment file lacks acknowledged records.
pub fn check_journal(broker: &TestBroker) {
    let segment = broker.path().join("log/local-0/00000000000000000000.log");
    assert!(segment_files::end_offset(&segment) < (BEFORE_POINT + AFTER_POINT) as i64);
}

async fn prepare_with_source() -> (TestBroker, TestBroker) {
    let mut broker = prepare(4);
    let mut source = TestBroker::prepare(&[super::FOREVER]);
    std::fs::rename(broker.path().join("source"), source.path().join("log")).unwrap();
    serve(&mut source, "mirrored").await;
    broker.set_property(SERVERS, &source.address());
    (broker, source)
}

async fn check_dead_letters(broker: &TestBroker) {
    let mut client = broker.client().await;
    client
        .create_topic("dlq.waiting", 1, &DEAD_LETTER_TOPIC)
        .await
        .unwrap();
    for group in ["written", "waiting"] {
        let mut member = worker(&broker.address(), group, "b");
        let next = poll(&mut member, 10).await.remove(0).consumed.record;
        assert_eq!(next.value, Some(value_of(2, SIZE)), "{group}");
        let topic = format!("dlq.{group}");
        wait_for_offset(broker, &topic, LATEST, 1).await;
        assert!(values_of(broker, &topic).await == values(1), "{topic}");
    }
}

async fn check_mirror(broker: &TestBroker, source: &TestBroker) {
    assert!(values_of(broker, "mirrored").await == values(MIRRORED));
    let offset = offset_of_moved_group(&broker.address()).await;
    assert_eq!(offset, Some(POSITION));
    let later = produce(&mut source.client().await, "mirrored", 10, SIZE).await;
    wait_for_offset(broker, "mirrored", LATEST, MIRRORED as i64 + 10).await;
    assert!(values_of(broker, "mirrored").await == [values(MIRRORED), later].concat());
    shows(&broker.http_address(), "/mirrors/0/state", "active").await;
    let verified = post(broker, "/links/verify?name=old").await;
    assert_eq!(verified[0]["equal_records"], MIRRORED + 10, "{verified}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_broker_of_level_4_opens_whole() {
    let (mut broker, mut source) = prepare_with_source().await;
    check_journal(&broker);
    open(&mut broker).await;
    check_dead_letters(&broker).await;
    check_mirror(&broker, &source).await;
    broker.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_of_level_4_restores_its_last_restore_point() {
    let (mut broker, mut source) = prepare_with_source().await;
    restore(&mut broker).await;
    check_dead_letters(&broker).await;
    shows(&broker.http_address(), "/mirrors/0/state", "paused").await;
    post(&broker, "/links/state?name=old&action=resume").await;
    check_mirror(&broker, &source).await;
    broker.stop().await;
    source.stop().await;
}
