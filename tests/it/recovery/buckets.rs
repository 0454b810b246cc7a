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

#[tokio::test(flavor = "multi_thread")]
async fn restore_points_expire_while_the_upload_of_a_new_one_hangs() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    for _ in 0..3 {
        take_point(&broker.http_address()).await;
    }
    let values = filled(&broker, "t", &[], 10).await;
    s3.inject("PUT", "/bundles/", u32::MAX, Fault::Hang);
    set(&broker, BROKER_RESOURCE, "", &[(INTERVAL, "100")]).await;
    eventually("the upload hangs", || async {
        (s3.count("PUT", "/bundles/") > 0).then_some(())
    })
    .await;
    set(&broker, BROKER_RESOURCE, "", &[(RETENTION, "0")]).await;
    eventually("only the newest restore point is left", || async {
        let keys = s3.keys().into_iter();
        (keys.filter(|key| key.ends_with(".complete")).count() == 1).then_some(())
    })
    .await;
    let (_, list) = request(&broker.http_address(), "GET /tier/restore-points", "").await;
    assert_eq!(list["warnings"], serde_json::json!([]), "no attempt ended");
    broker.stop().await;
    s3.heal();
    serve(&mut broker, "t").await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    assert_eq!(values_of(&broker, "t").await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_fails_like_the_restore_if_the_bucket_of_a_further_store_is_gone() {
    let s3 = S3Server::start().await;
    let endpoint = s3.endpoint();
    let key = |name| format!("strandline.remote.store.region2.{name}");
    let mut broker = TestBroker::prepare_tiered(&[ON_REQUEST]);
    for (name, value) in [
        ("url", "s3://further/prefix"),
        ("endpoint", &endpoint),
        ("access.key.id", "id"),
        ("secret.access.key", "secret"),
        ("create.bucket", "true"),
    ] {
        broker.set_property(&key(name), value);
    }
    broker.resume().await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    broker.set_property(&key("url"), "s3://gone/prefix");
    broker.set_property(&key("create.bucket"), "false");
    s3.inject("*", "/gone", u32::MAX, Fault::Error(404, "NoSuchBucket"));
    let settings = broker.settings();
    for is_dry_run in [true, false] {
        let restored = run(&settings, |options| options.is_dry_run = is_dry_run).await;
        let error = restored.unwrap_err().to_string();
        let hint = format!("look at {}: there is no such bucket", key("url"));
        assert!(error.contains(&hint), "{error}");
    }
    broker.set_property(&key("create.bucket"), "true");
    let settings = broker.settings();
    let dry_run = run(&settings, |options| options.is_dry_run = true);
    dry_run.await.unwrap();
}
