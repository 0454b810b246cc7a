//! An offender that holds the memory of responses without records.

use kafka_protocol::messages as m;
use strandline_tests::eventually;
use strandline_wire::ApiKey;

use super::job::{call_as, frame_of};
use super::response_memory::slow_readers;
use super::{broker_with_bystander, expect_undisturbed};
use crate::limits::answer_limits::settings;
use crate::limits::memory_limits::used;

#[tokio::test(flavor = "multi_thread")]
async fn descriptions_that_are_read_slowly_keep_nobody_from_large_responses() {
    let small_buffer = ("socket.send.buffer.bytes", "16384");
    let (mut broker, mut bystander) = broker_with_bystander(&[small_buffer]).await;
    let request = frame_of("job", ApiKey::DescribeConfigs, 3, &settings(50));
    let offenders = slow_readers(&broker, 40, &request.repeat(4).into());
    // Each step has its own time limit, because a busy machine needs seconds for each response.
    for mebibytes in (4..=48).step_by(4) {
        eventually("the responses fill the pool", || async {
            (used(&broker, "answers-without-records").await > mebibytes << 20).then_some(())
        })
        .await;
    }
    let request = settings(50);
    let describing = call_as(&broker, "other", (ApiKey::DescribeConfigs, 3), &request);
    let described = tokio::time::timeout(strandline_tests::PATIENCE, describing).await;
    let described: m::DescribeConfigsResponse = described.unwrap();
    assert!(described.results.iter().all(|one| one.error_code == 0));
    expect_undisturbed(&broker, &mut bystander).await;
    assert!(used(&broker, "answers-without-records").await <= 64 << 20);
    drop(offenders);
    broker.stop().await;
}
