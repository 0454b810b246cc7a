//! An offender whose flushes wait for further appends.

use strandline_tests::segment_files::wait_until_written;
use strandline_tests::{PATIENCE, TestBroker, eventually, produce_of, within};
use strandline_wire::ApiKey;

use super::job::{Job, frame_of};
use super::{broker_with_bystander, expect_undisturbed, metric};
use crate::produce;
use crate::replica::compaction_settings::set;

const BROKER_RESOURCE: i8 = 4;
const GATHERED: &str = "strandline_log_gathered_flushes_total";
/// The longest wait, at any load.
pub(crate) const SETTINGS: [(&str, &str); 2] = [
    ("strandline.log.dir.gathering.min.bytes.per.second", "0"),
    ("strandline.log.dir.gathering.ms", "1000"),
];

async fn gathered(broker: &TestBroker) -> usize {
    metric(broker, GATHERED).await as usize
}

async fn wait_for_gathered_flush(broker: &TestBroker) {
    let is_gathered = || async { (gathered(broker).await > 0).then_some(()) };
    eventually("the job's flushes wait", is_gathered).await;
}

/// Has five of Java's default batches in flight.
async fn start_job(broker: &TestBroker) -> Job {
    let frame = frame_of("job", ApiKey::Produce, 8, &produce_of("t", 16_000));
    Job::start(&broker.address(), 5, move |_| frame.clone()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_flushes_of_the_busy_topic_wait() {
    let (mut broker, mut bystander) = broker_with_bystander(&[]).await;
    set(&broker, BROKER_RESOURCE, "", &SETTINGS).await;
    let job = start_job(&broker).await;
    wait_for_gathered_flush(&broker).await;
    expect_undisturbed(&broker, &mut bystander).await;
    drop(job);
    // With these settings, the directory stays loaded. The job's last flushes may still be counted.
    let is_not_gathered = async || {
        let before = gathered(&broker).await;
        bystander.work().await;
        (gathered(&broker).await == before).then_some(())
    };
    let working = within(PATIENCE, "no flush of the bystander waits", is_not_gathered);
    working.await.unwrap();
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_buffered_record_of_a_quiet_topic_reaches_its_file_beside_a_busy_one() {
    let mut broker = TestBroker::start(&SETTINGS).await;
    let mut client = broker.client().await;
    for topic in ["t", "quiet"] {
        client.create_topic(topic, 1, &[]).await.unwrap();
    }
    let job = start_job(&broker).await;
    wait_for_gathered_flush(&broker).await;
    produce(&mut client, "quiet", 50, 10).await;
    let segment = broker.path().join(format!("log/quiet-0/{:020}.log", 0));
    wait_until_written(&segment, 50).await;
    drop(job);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_flush_waits_while_the_setting_is_0() {
    let mut broker = TestBroker::start(&[SETTINGS[0], (SETTINGS[1].0, "0")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let job = start_job(&broker).await;
    job.wait_for_responses(2000).await;
    assert_eq!(gathered(&broker).await, 0);
    set(&broker, BROKER_RESOURCE, "", &SETTINGS[1..]).await;
    wait_for_gathered_flush(&broker).await;
    drop(job);
    broker.stop().await;
}
