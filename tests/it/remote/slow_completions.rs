//! CompleteMultipartUpload may respond with status 200, then white space, then a result or an error.

use std::time::Duration;

use strandline_tests::{Fault, S3Server, eventually};

use crate::*;

/// Longer than an ordinary request without a body may take.
const LONG: Duration = Duration::from_secs(8);
const COMPLETION: &str = ".log?uploadId";

/// Uploads one large segment, compares its records, and returns the number of uploads started.
async fn uploads_of_one_segment(s3: &S3Server) -> usize {
    let (mut broker, mut client) = tiered_on(s3, &LARGE_SEGMENTS).await;
    let values = produce(&mut client, "t", 300, 100_000).await;
    eventually("the segment leaves the local disk", || async {
        let mut client = broker.client().await;
        let local = client.list_offset("t", 0, EARLIEST_LOCAL).await.unwrap();
        (local > 200).then_some(())
    })
    .await;
    assert!(read_all(&mut client, "t", 0).await == values);
    assert_eq!(s3.open_uploads(), 0);
    broker.stop().await;
    let requests = s3.requests().into_iter();
    let starts =
        requests.filter(|(method, target)| *method == "POST" && target.contains(".log?uploads"));
    starts.count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_uploaded_once_when_white_space_precedes_the_result() {
    let s3 = S3Server::start().await;
    s3.inject("POST", COMPLETION, u32::MAX, Fault::WhiteSpace(LONG, None));
    assert_eq!(uploads_of_one_segment(&s3).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_when_white_space_precedes_the_result_of_its_probe() {
    let s3 = S3Server::start().await;
    s3.inject("POST", "?uploadId", 1, Fault::WhiteSpace(LONG, None));
    let once = [("strandline.remote.store.startup.timeout.ms", "0")];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &once).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let values = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_after_status_200_fails_the_completion() {
    // After an internal error the completion is sent again; an invalid part ends the upload.
    for (code, uploads) in [("InternalError", 1), ("InvalidPart", 2)] {
        let s3 = S3Server::start().await;
        let fault = Fault::WhiteSpace(Duration::from_millis(300), Some(code));
        s3.inject("POST", COMPLETION, 1, fault);
        assert_eq!(uploads_of_one_segment(&s3).await, uploads, "{code}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_uploaded_once_when_the_result_is_lost() {
    let s3 = S3Server::start().await;
    s3.inject("POST", COMPLETION, 1, Fault::DropAfter);
    assert_eq!(uploads_of_one_segment(&s3).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_uploaded_again_when_the_store_has_lost_the_upload() {
    let s3 = S3Server::start().await;
    s3.inject("POST", COMPLETION, 1, Fault::Error(404, "NoSuchUpload"));
    assert_eq!(uploads_of_one_segment(&s3).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_aborts_an_upload_that_waits_for_its_result() {
    let s3 = S3Server::start().await;
    let endless = Fault::WhiteSpace(Duration::from_secs(3600), Some("InternalError"));
    s3.inject("POST", COMPLETION, u32::MAX, endless);
    let (mut broker, mut client) = tiered_on(&s3, &LARGE_SEGMENTS).await;
    produce(&mut client, "t", 300, 100_000).await;
    eventually("the completion is sent", || async {
        (s3.count("POST", ".log") == 2).then_some(())
    })
    .await;
    broker.stop().await;
    assert_eq!(s3.open_uploads(), 0);
}
