//! An offender whose flushes wait for further appends.

use kafka_protocol::messages as m;
use strandline_client::Connection;
use strandline_tests::{TestBroker, eventually, produce_of};
use strandline_wire::ApiKey;
use strandline_wire::special_timestamp::LATEST;

use super::job::{Job, frame_of};
use super::{broker_with_bystander, expect_undisturbed, metric};
use crate::read_all;
use crate::replica::compaction_settings::set;

const BROKER_RESOURCE: i8 = 4;
const GATHERED: &str = "strandline_log_gathered_flushes_total";
const BATCH_BYTES: usize = 16_000;
/// The longest wait, at any load.
pub(crate) const SETTINGS: [(&str, &str); 2] = [
    ("strandline.log.dir.gathering.min.bytes.per.second", "0"),
    ("strandline.log.dir.gathering.ms", "1000"),
];

async fn gathered(broker: &TestBroker) -> usize {
    metric(broker, GATHERED).await as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_flushes_wait_delays_no_other_and_loses_no_record_in_a_kill() {
    let (mut broker, mut bystander) = broker_with_bystander(&[]).await;
    set(&broker, BROKER_RESOURCE, "", &SETTINGS).await;
    let request = produce_of("t", BATCH_BYTES);
    let frame = frame_of("job", ApiKey::Produce, 8, &request);
    let job = Job::start(&broker.address(), 5, move |_| frame.clone()).await;
    let is_gathered = || async { (gathered(&broker).await > 0).then_some(()) };
    eventually("the job's flushes wait", is_gathered).await;
    expect_undisturbed(&broker, &mut bystander).await;

    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let calling = connection.call(ApiKey::Produce, 9, &request);
    let response: m::ProduceResponse = calling.await.unwrap();
    let acknowledged = &response.responses[0].partition_responses[0];
    assert_eq!(acknowledged.error_code, 0);
    drop((bystander, job));
    broker.kill().await;
    broker.resume().await;
    let mut client = broker.client().await;
    assert!(client.list_offset("t", 0, LATEST).await.unwrap() > acknowledged.base_offset);
    let values = read_all(&mut client, "t", 0).await;
    assert!(values.iter().all(|value| *value == [b'x'; BATCH_BYTES][..]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_flush_waits_while_the_setting_is_0() {
    let mut broker = TestBroker::start(&[SETTINGS[0], (SETTINGS[1].0, "0")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let frame = frame_of("job", ApiKey::Produce, 8, &produce_of("t", BATCH_BYTES));
    let job = Job::start(&broker.address(), 5, move |_| frame.clone()).await;
    job.wait_for_responses(2000).await;
    assert_eq!(gathered(&broker).await, 0);
    set(&broker, BROKER_RESOURCE, "", &SETTINGS[1..]).await;
    let is_gathered = || async { (gathered(&broker).await > 0).then_some(()) };
    eventually("the job's flushes wait", is_gathered).await;
    drop(job);
    broker.stop().await;
}
