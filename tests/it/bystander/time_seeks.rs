//! An offender that seeks by timestamp in a topic whose objects hang.

use std::time::Duration;

use kafka_protocol::messages as m;
use strandline_tests::{Bystander, Fault, S3Server, TestBroker, eventually};
use strandline_wire::ApiKey;

use super::job::{Job, call_as, frame_of};
use super::{expect_undisturbed, metric};
use crate::recovery::filled;
use crate::remote::time_seeks::{LOOKUPS_USED, seek_request, small_history};
use crate::{TIERED, offloaded, read_all, timestamp};

/// The job has three client ids, and wants more GETs than all lookups may have together.
#[tokio::test(flavor = "multi_thread")]
async fn seeks_that_hang_keep_nobody_from_remote_records_or_from_seeking() {
    let s3 = S3Server::start().await;
    let properties = [("transaction.state.log.num.partitions", "3")];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let mut bystander = Bystander::start(&broker.address()).await;
    small_history(&broker, "t", 20).await;
    for key in s3.keys().iter().filter(|key| key.contains("/segments/")) {
        s3.inject("GET", key, u32::MAX, Fault::Hang);
    }
    let values = filled(&broker, "other", &TIERED, 1000).await;
    offloaded(&mut broker.client().await, "other").await;
    let first_byte = Fault::SlowFirstByte(Duration::from_millis(50));
    s3.inject("GET", "/segments/", u32::MAX, first_byte);

    let request = seek_request(&[("t", 20, timestamp(1)); 10], i32::MAX);
    let requests = ["job-a", "job-b", "job-c"];
    let requests = requests.map(|id| frame_of(id, ApiKey::ListOffsets, 10, &request));
    // One request runs only as many lookups as its client has turns. With a second connection, each
    // client needs its reserved turns too, in whichever order the requests arrive.
    let job = Job::start(&broker.address(), 6, move |n| requests[n % 3].clone()).await;
    eventually("the job has its turns, and waits for more", || async {
        let waiting = metric(&broker, "strandline_pool_waiting{pool=\"remote-lookups\"").await;
        let used = metric(&broker, LOOKUPS_USED).await;
        (used as usize == 256 + 3 * 4 && waiting > 0.0).then_some(())
    })
    .await;
    let gets = metric(&broker, "strandline_pool_used{pool=\"remote-gets\"").await;
    assert_eq!(gets as usize, 0);

    let request = seek_request(&[("other", 1, timestamp(123))], i32::MAX);
    let response: m::ListOffsetsResponse =
        call_as(&broker, "other", (ApiKey::ListOffsets, 10), &request).await;
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset), (0, 123));
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "other", 0).await, values);
    expect_undisturbed(&broker, &mut bystander).await;

    drop(job);
    eventually("the job's lookups end with its connections", || async {
        (metric(&broker, LOOKUPS_USED).await as usize == 0).then_some(())
    })
    .await;
    broker.stop().await;
}
