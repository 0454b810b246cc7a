//! A restore stops if its default would leave records behind.

use strandline_broker::restore::{PointChoice, list_restore_points};
use strandline_tests::{SharedTier, TestCluster, numbered};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_look_at_an_old_restore_point_does_not_replace_the_newest() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let mut values = filled(&broker, "t", &[], 10).await;
    let old = take_point(&broker.http_address()).await;
    values.extend(produce(&mut broker.client().await, "t", 990, 200).await);
    let good = take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |options| {
        options.point = PointChoice::Id(old);
    })
    .await
    .unwrap();
    let mut client = serve(&mut broker, "t").await;
    produce(&mut client, "t", 20, 100).await;
    let stale = take_point(&broker.http_address()).await;
    let (_, list) = request(&broker.http_address(), "GET /tier/restore-points", "").await;
    let superseded = list["superseded"].as_array().unwrap();
    assert_eq!(superseded.last().unwrap()["id"], good);
    lose(&mut broker).await;

    let list = list_restore_points(&broker.settings()).await.unwrap();
    assert_eq!(list.restore_points.last().unwrap().branch, 1);
    assert_eq!(
        (list.branches[0].branch, list.branches[0].restored_from),
        (1, Some(old))
    );
    let error = error_of(&broker.settings()).await;
    let choice = |id: u64| {
        error
            .lines()
            .find(|line| line.contains(&format!("--point {id}:")))
            .unwrap()
    };
    assert!(choice(stale).contains("lacks 990 offsets in t"), "{error}");
    assert!(choice(good).contains("lacks 20 offsets in t"), "{error}");
    let by_time = run(&broker.settings(), |options| {
        options.point = PointChoice::Time(i64::MAX);
    })
    .await;
    assert!(by_time.is_err());

    run(&broker.settings(), |options| {
        options.point = PointChoice::Id(good);
    })
    .await
    .unwrap();
    broker.resume().await;
    assert!(values_of(&broker, "t").await == values);
    let deleted = post(&broker, "/tier/restore/finish").await["deleted_restore_points"].take();
    let deleted: Vec<_> = deleted
        .as_array()
        .unwrap()
        .iter()
        .map(|point| point["id"].as_u64().unwrap())
        .collect();
    assert!(deleted.contains(&stale) && !deleted.contains(&good));
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_records_in_a_partial_restore_point_need_a_choice() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(
        3,
        &tier.properties(&[ON_REQUEST, ("default.replication.factor", "1")]),
    )
    .await;
    for topic in ["down", "t"] {
        cluster
            .client(1)
            .await
            .create_topic(topic, 1, &[])
            .await
            .unwrap();
    }
    numbered::send(&cluster, "t", 0..1).await;
    let complete = take_point(&cluster.http_address(1)).await;
    numbered::send(&cluster, "down", 0..1).await;
    cluster
        .stop(cluster.partition("down", 0).await.unwrap().leader)
        .await;
    numbered::send(&cluster, "t", 1..31).await;
    eventually("a restore point is partial", || async {
        let (_, point) = request(
            &cluster.http_address(cluster.any()),
            "POST /tier/restore-points",
            "",
        )
        .await;
        (point["complete"] == false).then_some(())
    })
    .await;
    cluster.stop_all().await;
    cluster.replace_disk(1);
    let error = error_of(&cluster.settings(1)).await;
    for part in [
        &format!("--point {complete}:"),
        "lacks 30 offsets in t",
        "--allow-partial",
        "earlier state of down-0",
    ] {
        assert!(error.contains(part), "{error}");
    }
    let report = run(&cluster.settings(1), |options| {
        options.allows_partial = true;
    })
    .await
    .unwrap();
    assert_eq!(report.topics[1].partitions[0].end_offset, 31);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_lacks_the_newest_bundles_names_the_newest_usable_restore_point() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let values = filled(&broker, "t", &[], 10).await;
    let usable = take_point(&broker.http_address()).await;
    let copied = listed(&broker, "bundles");
    for _ in 0..2 {
        produce(&mut broker.client().await, "t", 10, 200).await;
        take_point(&broker.http_address()).await;
    }
    lose(&mut broker).await;
    for bundle in listed(&broker, "bundles")
        .iter()
        .filter(|bundle| !copied.contains(bundle))
    {
        fs::remove_file(bundle).unwrap();
    }
    let error = error_of(&broker.settings()).await;
    assert!(
        error.contains(&format!("--point {usable}: the newest")),
        "{error}"
    );
    run(&broker.settings(), |options| {
        options.point = PointChoice::Id(usable);
    })
    .await
    .unwrap();
    broker.resume().await;
    assert_eq!(values_of(&broker, "t").await, values);
    broker.stop().await;
}
