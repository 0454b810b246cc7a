//! Restores from restore points that are incomplete, corrupt, archived or encrypted.

use strandline_broker::restore::PointChoice;
use strandline_tests::{Fault, SharedTier, TestCluster, numbered};

use super::*;

const KEY: &str = "strandline.remote.restore.point.key";

/// Each of the last three restore points adds a bundle with ten records.
async fn lost_after_three_points(mut broker: TestBroker) -> TestBroker {
    take_point(&broker.http_address()).await;
    filled(&broker, "t", &[], 0).await;
    for _ in 0..3 {
        produce(&mut broker.client().await, "t", 10, 200).await;
        take_point(&broker.http_address()).await;
    }
    lose(&mut broker).await;
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_written_restore_point_is_skipped_and_a_lost_bundle_needs_consent() {
    let mut broker = lost_after_three_points(TestBroker::start_tiered(&[ON_REQUEST]).await).await;
    let newest = listed(&broker, "restore-points").pop().unwrap();
    fs::write(&newest, &fs::read(&newest).unwrap()[..100]).unwrap();
    let report = run(&broker.settings(), |options| options.is_dry_run = true)
        .await
        .unwrap();
    assert_eq!(report.topics[0].partitions[0].end_offset, 20);
    assert!(report.warnings[0].contains("incomplete or corrupt"));
    for choice in [PointChoice::Id(999), PointChoice::Time(5)] {
        assert!(
            run(&broker.settings(), |options| options.point = choice)
                .await
                .unwrap_err()
                .to_string()
                .contains("no such restore point")
        );
    }
    fs::remove_file(&listed(&broker, "bundles")[1]).unwrap();
    assert!(
        error_of(&broker.settings())
            .await
            .contains("--allow-partial")
    );
    assert!(listed(&broker, "restores").is_empty());
    let report = run(&broker.settings(), |options| options.allows_partial = true)
        .await
        .unwrap();
    let lost = report.topics[0].partitions[0].lost[0];
    assert_eq!((lost.first_offset, lost.last_offset), (10, 19));
    broker.resume().await;
    assert_eq!(values_of(&broker, "t").await.len(), 10);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_object_is_no_loss_and_a_leader_continues_its_download() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    let mut broker =
        lost_after_three_points(TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await).await;
    let last = s3
        .keys()
        .into_iter()
        .filter(|key| key.contains("bundles/"))
        .max()
        .unwrap();
    let archive = |part: &str| {
        s3.inject(
            "GET",
            part,
            u32::MAX,
            Fault::Error(403, "InvalidObjectState"),
        );
    };
    for part in [".complete", &last] {
        archive(part);
        let error = run(&broker.settings(), |options| options.allows_partial = true)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("InvalidObjectState"), "{error}");
        s3.heal();
    }
    run(&broker.settings(), |_| {}).await.unwrap();
    archive(&last);
    let before = s3.count("GET", &last);
    broker.resume().await;
    eventually("the leader tries again", || async {
        (s3.count("GET", &last) > before + 1).then_some(())
    })
    .await;
    assert!(
        broker
            .client()
            .await
            .list_offset("t", 0, LATEST)
            .await
            .is_err()
    );
    assert_eq!(
        request(&broker.http_address(), "POST /tier/restore/finish", "")
            .await
            .0,
        409
    );
    broker.kill().await;
    s3.heal();
    broker.resume().await;
    assert_eq!(values_of(&broker, "t").await.len(), 30);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_reach_the_bucket_only_encrypted() {
    for key in ["", "a key"] {
        let mut broker = TestBroker::start_tiered(&[ON_REQUEST, (KEY, key)]).await;
        let user = m::alter_user_scram_credentials_request::ScramCredentialUpsertion::default()
            .with_name("alice".into())
            .with_mechanism(1)
            .with_iterations(4096)
            .with_salt("telltale-salt".into())
            .with_salted_password(vec![7; 32].into());
        let request = m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
        let response: m::AlterUserScramCredentialsResponse = Connection::open(&broker.address())
            .await
            .unwrap()
            .call(ApiKey::AlterUserScramCredentials, 0, &request)
            .await
            .unwrap();
        assert_eq!(response.results[0].error_code, 0);
        take_point(&broker.http_address()).await;
        lose(&mut broker).await;
        let stored = fs::read(listed(&broker, "restore-points").pop().unwrap()).unwrap();
        assert!(!String::from_utf8_lossy(&stored).contains("alice"));
        for wrong in ["", "another"].into_iter().filter(|_| !key.is_empty()) {
            broker.set_property(KEY, wrong);
            assert!(error_of(&broker.settings()).await.starts_with(KEY));
            run(&broker.settings(), |options| {
                (options.skips_secrets, options.is_dry_run) = (true, true);
            })
            .await
            .unwrap();
        }
        broker.set_property(KEY, key);
        run(&broker.settings(), |_| {}).await.unwrap();
        broker.resume().await;
        let request = m::DescribeUserScramCredentialsRequest::default().with_users(None);
        let users: m::DescribeUserScramCredentialsResponse = Connection::open(&broker.address())
            .await
            .unwrap()
            .call(ApiKey::DescribeUserScramCredentials, 0, &request)
            .await
            .unwrap();
        assert_eq!(users.results.len(), usize::from(!key.is_empty()));
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_leader_keeps_its_earlier_state_in_a_partial_restore_point() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(
        3,
        &tier.properties(&[ON_REQUEST, ("default.replication.factor", "1")]),
    )
    .await;
    cluster
        .client(1)
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    numbered::send(&cluster, "t", 0..5).await;
    let complete = take_point(&cluster.http_address(1)).await;
    // After two attempts the partition would be idle, and complete without its leader.
    numbered::send(&cluster, "t", 5..6).await;
    cluster
        .stop(cluster.partition("t", 0).await.unwrap().leader)
        .await;
    eventually("a restore point is partial", || async {
        (request(
            &cluster.http_address(cluster.any()),
            "POST /tier/restore-points",
            "",
        )
        .await
        .1["complete"]
            == false)
            .then_some(())
    })
    .await;
    cluster.stop_all().await;
    for allows_partial in [false, true] {
        let report = run(&cluster.settings(1), |options| {
            (options.allows_partial, options.is_dry_run) = (allows_partial, true);
        })
        .await
        .unwrap();
        let (point, partition) = (
            report.restore_point.unwrap(),
            &report.topics[0].partitions[0],
        );
        assert_eq!(
            (
                partition.end_offset,
                partition.was_unavailable,
                point.complete
            ),
            (5, allows_partial, !allows_partial)
        );
        assert!(point.id >= complete);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_every_store_and_an_empty_one_replaces_that_of_the_relay() {
    const URL: &str = "strandline.remote.store.fast.url";
    let stores = tempfile::TempDir::new().unwrap();
    let place = |name| format!("file://{}/{name}", stores.path().display());
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST, (URL, &place("old"))]).await;
    let values = filled(&broker, "t", &[], 30).await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    broker.set_property(URL, "");
    for flags in [(false, false), (true, false), (false, true)] {
        let settings = broker.settings();
        let restored = run(&settings, |options| {
            (options.is_dry_run, options.is_forced) = flags;
        });
        let error = restored.await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{URL}: must be set")), "{error}");
    }
    assert!(listed(&broker, "restores").is_empty());
    broker.set_property(URL, &place("new"));
    let report = run(&broker.settings(), |_| {}).await.unwrap();
    assert!(report.warnings.iter().any(|text| text.starts_with(URL)));
    serve(&mut broker, "t").await;
    assert_eq!(values_of(&broker, "t").await, values);
}
