//! Buckets that are locked, slow or unreliable.

use std::time::Duration;

use strandline_tests::Fault;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_bucket_and_credentials_that_cannot_delete_take_uploads_and_restore() {
    let changes: [fn(&S3Server); 3] = [
        S3Server::lock_objects,
        |s3| {
            s3.lock_objects();
            s3.ignore_checksums();
        },
        |s3| s3.inject("DELETE", "", u32::MAX, Fault::Forbidden),
    ];
    for change in changes {
        let s3 = S3Server::start().await;
        change(&s3);
        let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
        filled(&broker, "t", &TIERED, 0).await;
        take_point(&broker.http_address()).await;
        broker.stop().await;
        let mut client = serve(&mut broker, "t").await;
        let values = produce(&mut client, "t", 1000, 200).await;
        offloaded(&mut client, "t").await;
        take_point(&broker.http_address()).await;
        lose(&mut broker).await;
        run(&broker.settings(), |_| {}).await.unwrap();
        broker.resume().await;
        assert!(values_of(&broker, "t").await == values);
        finish(&broker).await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_forbids_overwriting_is_rejected_with_the_reason() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    lose(&mut broker).await;
    s3.forbid_overwriting();
    let error = broker.try_resume().await.unwrap_err();
    assert!(error.contains("forbids overwriting"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_that_takes_eight_seconds_is_awaited() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    filled(&broker, "t", &TIERED, 100).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 0).await;
    broker.stop().await;
    s3.inject(
        "GET",
        "segments%2F",
        u32::MAX,
        Fault::SlowFirstByte(Duration::from_secs(8)),
    );
    produce(&mut serve(&mut broker, "t").await, "t", 1000, 200).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 900).await;
    assert!(
        s3.requests()
            .iter()
            .any(|(_, request)| request.contains("segments%2F"))
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_upload_costs_a_restore_point_no_other_upload() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    take_point(&broker.http_address()).await;
    let values = filled(&broker, "t", &[], 10).await;
    for folder in ["/bundles/", "/restore-points/"] {
        s3.inject("PUT", folder, 2, Fault::Error(400, "RequestTimeout"));
    }
    assert_eq!(
        post(&broker, "/tier/restore-points").await["complete"],
        true
    );
    assert_eq!(s3.count("PUT", "/bundles/"), 3);
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    assert_eq!(values_of(&broker, "t").await, values);
    broker.stop().await;
}
