//! Consumers that wait for objects on which the store fails, 50 ms away.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use strandline_client::ClientError;
use strandline_tests::{Bystander, Fault, S3Server, TestBroker, eventually};
use strandline_wire::ErrorCode;

use super::expect_undisturbed;
use crate::recovery::filled;
use crate::{TIERED, offloaded, read_all};

const LATENCY: Fault = Fault::SlowFirstByte(Duration::from_millis(50));
/// Each has a log object and a side object, which a consumer requests together.
const SEGMENTS: usize = 11;
const PROPERTIES: [(&str, &str); 1] = [("transaction.state.log.num.partitions", "3")];

async fn remote_topic(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    let values = filled(broker, topic, &TIERED, 1000).await;
    offloaded(&mut broker.client().await, topic).await;
    values
}

/// Each consumer fetches without a pause until it has the first record of a segment of `t`.
async fn consume(broker: &TestBroker, consumers: usize, values: &[Bytes]) {
    let consumer = async |number: usize| {
        let offset = number % SEGMENTS * 90;
        let mut client = broker.client().await;
        loop {
            let fetch = client.fetch("t", 0, offset as i64, 1000, Duration::from_millis(500));
            match fetch.await {
                Ok(records) if !records.is_empty() => {
                    return assert_eq!(records[0].value.as_ref(), Some(&values[offset]));
                }
                Ok(_)
                | Err(ClientError::Broker {
                    code: ErrorCode::KafkaStorageError,
                    ..
                }) => {}
                Err(error) => panic!("{error}"),
            }
        }
    };
    join_all((0..consumers).map(consumer)).await;
}

/// The bound grows with the time that the test takes, so a slow machine passes too.
#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_failing_objects_share_a_back_off_and_delay_no_other_reader() {
    for (fault, consumers) in [
        (Fault::Forbidden, 1),
        (Fault::SlowDown, 1),
        (Fault::Forbidden, 50),
        (Fault::SlowDown, 50),
    ] {
        let s3 = S3Server::start().await;
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &PROPERTIES).await;
        let mut bystander = Bystander::start(&broker.address()).await;
        let values = remote_topic(&broker, "t").await;
        let key = s3
            .keys()
            .into_iter()
            .find(|key| key.ends_with(".log"))
            .unwrap();
        let (folder, _) = key.rsplit_once('/').unwrap();
        let others = remote_topic(&broker, "other").await;
        s3.inject("GET", folder, u32::MAX, fault.clone());
        s3.inject("GET", "", u32::MAX, LATENCY);
        let began = Instant::now();
        let before = s3.count("GET", folder);
        let outage = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(
                read_all(&mut broker.client().await, "other", 0).await,
                others
            );
            expect_undisturbed(&broker, &mut bystander).await;
            let gets = s3.count("GET", folder) - before;
            let seconds = began.elapsed().as_secs_f64();
            s3.heal();
            println!("{fault:?}, {consumers} consumers: {gets} GETs in {seconds:.1} s");
            // Two free attempts for each object, the first requests that overlap, and the turns.
            let first = 4 * SEGMENTS + 2 * consumers + 10;
            let turns = 5.0 * (seconds + (seconds - 30.0).max(0.0));
            assert!(gets > 2 && gets <= first + turns as usize, "{gets} GETs");
            Instant::now()
        };
        let (healed, ()) = tokio::join!(outage, consume(&broker, consumers, &values));
        println!(
            "all consumers have their record after {:?}",
            healed.elapsed()
        );
        assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_store_delays_no_reader_of_another_store() {
    for fault in [Fault::SlowDown, Fault::Hang] {
        let failing = S3Server::start().await;
        let working = S3Server::start().await;
        let mut broker = TestBroker::start_on_s3(&failing.endpoint(), &PROPERTIES).await;
        let values = remote_topic(&broker, "t").await;
        broker.stop().await;
        for (key, value) in TestBroker::s3_properties(&working.endpoint(), &[]) {
            if let Some(name) = key.strip_prefix("strandline.remote.store.")
                && strandline_tiering::store::STORE_SETTINGS.contains(&name)
            {
                broker.set_property(&format!("strandline.remote.store.second.{name}"), value);
            }
        }
        broker.set_property("strandline.remote.copy.store", "second");
        broker.resume().await;
        let others = remote_topic(&broker, "other").await;
        working.inject("GET", "", u32::MAX, LATENCY);
        failing.inject("GET", "/segments/", u32::MAX, fault);
        let before = failing.count("GET", "/segments/");
        let outage = async {
            eventually("the consumers wait", || async {
                (failing.count("GET", "/segments/") > before + 2 * SEGMENTS).then_some(())
            })
            .await;
            assert_eq!(
                read_all(&mut broker.client().await, "other", 0).await,
                others
            );
            assert!(working.count("GET", "/segments/") >= SEGMENTS);
            failing.heal();
        };
        tokio::join!(outage, consume(&broker, 50, &values));
        broker.stop().await;
    }
}
