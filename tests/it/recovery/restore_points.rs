//! A cluster loses all its disks, and continues from a restore point.

use strandline_broker::restore::PointChoice;
use strandline_tests::{SharedTier, TestCluster, numbered};

use super::*;
use crate::coordinators::consumer_groups::join;
use crate::coordinators::transactions::{send_position, settled_position};
use crate::replica::compaction_settings::put;
use crate::replica::log_starts::delete_records;

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_topic_is_restored_and_can_be_restored_again() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let (mut tiered, local) = (
        filled(&broker, "t", &TIERED, 1000).await,
        filled(&broker, "local", &TIERED[1..2], 500).await,
    );
    let opted_out = ("strandline.remote.restore.point.enable", "false");
    filled(&broker, "out", &[opted_out], 30).await;
    filled(
        &broker,
        "tiered-out",
        &[TIERED[0], TIERED[1], TIERED[2], opted_out],
        1000,
    )
    .await;
    for topic in ["t", "tiered-out"] {
        offloaded(&mut broker.client().await, topic).await;
    }
    take_point(&broker.http_address()).await;
    delete_records(
        &mut Connection::open(&broker.address()).await.unwrap(),
        "local",
        0,
        125,
    )
    .await;
    for _ in 0..2 {
        tiered.extend(produce(&mut broker.client().await, "t", 20, 200).await);
        take_point(&broker.http_address()).await;
        produce(&mut broker.client().await, "t", 10, 9).await;
        lose(&mut broker).await;
        assert!(
            run(&broker.settings(), |_| {})
                .await
                .unwrap()
                .retention_paused
        );
        broker.resume().await;
        assert!(values_of(&broker, "t").await == tiered);
        assert!(values_of(&broker, "local").await == local[125..]);
        for (topic, ends) in [("out", (30, 30)), ("tiered-out", (0, 1000))] {
            assert_eq!(
                (
                    offset_of(&broker, topic, EARLIEST).await,
                    offset_of(&broker, topic, LATEST).await
                ),
                ends
            );
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transactions_abort_and_their_producers_and_group_members_are_fenced() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    filled(&broker, "t", &[], 0).await;
    let survivor = producer(&broker.address(), "p", None).await;
    for (text, offset) in [("committed", 1), ("open", 2)] {
        survivor.begin_transaction().unwrap();
        survivor.send("t", Some(0), &record(text), 0).await.unwrap();
        survivor.flush().await;
        send_position(&survivor, "pipeline", offset).await;
        if offset == 1 {
            survivor.commit_transaction().await.unwrap();
        }
    }
    let heartbeat = async |broker: &TestBroker, request: &m::ConsumerGroupHeartbeatRequest| {
        eventually("the coordinator responds", || async {
            let response: m::ConsumerGroupHeartbeatResponse = Connection::open(&broker.address())
                .await
                .unwrap()
                .call(ApiKey::ConsumerGroupHeartbeat, 1, request)
                .await
                .unwrap();
            Some(response).filter(|response| !(14..=16).contains(&response.error_code))
        })
        .await
    };
    let member = heartbeat(&broker, &join()).await;
    take_point(&broker.http_address()).await;
    broker.set_property("listeners", &format!("PLAINTEXT://{}", broker.address()));
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    serve(&mut broker, "t").await;
    assert!(survivor.commit_transaction().await.is_err());
    decided(&broker.address(), "t", 0).await;
    assert_eq!(settled_position(&broker.address(), "pipeline").await, 1);
    assert_eq!(
        heartbeat(&broker, &join().with_member_epoch(member.member_epoch))
            .await
            .error_code,
        strandline_wire::ErrorCode::UnknownMemberId.code()
    );
    let successor = producer(&broker.address(), "p", None).await;
    successor.begin_transaction().unwrap();
    successor
        .send("t", Some(0), &record("new"), 0)
        .await
        .unwrap();
    successor.commit_transaction().await.unwrap();
    decided(&broker.address(), "t", 0).await;
    assert_eq!(
        committed_values(&broker.address(), "t", 0).await,
        ["committed", "new"]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_whose_tombstone_went_between_two_restore_points_stays_deleted() {
    let mut broker =
        TestBroker::start_tiered(&[ON_REQUEST, ("log.cleaner.backoff.ms", "20")]).await;
    filled(
        &broker,
        "t",
        &[
            ("cleanup.policy", "compact"),
            ("internal.segment.bytes", "2000"),
            ("delete.retention.ms", "0"),
            ("min.cleanable.dirty.ratio", "0"),
        ],
        0,
    )
    .await;
    let write = async |key: &'static str, bytes: Option<usize>| {
        put(
            &mut broker.client().await,
            "t",
            &key.into(),
            bytes.map(|bytes| value_of(0, bytes)),
        )
        .await;
    };
    let has_key = async |broker: &TestBroker| {
        let (mut offset, end) = (0, offset_of(broker, "t", LATEST).await);
        while offset < end {
            let records = broker
                .client()
                .await
                .fetch("t", 0, offset, 1 << 20, std::time::Duration::ZERO)
                .await
                .unwrap();
            if records
                .iter()
                .any(|record| record.key.as_deref() == Some(b"gone"))
            {
                return true;
            }
            offset = records.last().map_or(offset, |record| record.offset) + 1;
        }
        false
    };
    write("gone", Some(10)).await;
    write("large", Some(1500)).await;
    take_point(&broker.http_address()).await;
    write("gone", None).await;
    eventually("the tombstone is removed", || async {
        write("other", Some(1500)).await;
        (!has_key(&broker).await).then_some(())
    })
    .await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    assert!(!has_key(&broker).await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_restore_point_has_the_expired_records_until_the_restore_is_finished() {
    let mut broker =
        TestBroker::start_tiered(&[ON_REQUEST, ("log.retention.check.interval.ms", "50")]).await;
    let values = filled(&broker, "t", &TIERED, 1000).await;
    filled(&broker, "local", &TIERED[1..2], 1000).await;
    offloaded(&mut broker.client().await, "t").await;
    let older = take_point(&broker.http_address()).await;
    let segments = objects(&broker, "log");
    set(&broker, BROKER_RESOURCE, "", &[("log.retention.ms", "1")]).await;
    wait_for_offset(&broker, "t", EARLIEST, 1000).await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    broker.set_property("log.retention.ms", "1");
    broker.set_property(RETENTION, "0");
    broker.set_property(INTERVAL, "50");
    run(&broker.settings(), |options| {
        options.point = PointChoice::Id(older);
    })
    .await
    .unwrap();
    broker.resume().await;
    for _ in 0..30 {
        take_point(&broker.http_address()).await;
    }
    assert!(values_of(&broker, "t").await == values && values_of(&broker, "local").await == values);
    assert!(
        broker
            .http_get("/metrics")
            .await
            .contains("\nstrandline_restore_retention_paused 1")
    );
    finish(&broker).await;
    eventually("the records leave the bucket", || async {
        (!segments.iter().any(|path| path.exists()) && listed(&broker, "bundles").is_empty())
            .then_some(())
    })
    .await;
    set(&broker, BROKER_RESOURCE, "", &[(INTERVAL, "-1")]).await;
    eventually("the last restore point expires", || async {
        listed(&broker, "restore-points").is_empty().then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broker_is_restored_on_three_and_three_on_one() {
    let tier = SharedTier::default();
    let properties = tier.properties(&[ON_REQUEST]);
    let mut single = TestBroker::start(&properties).await;
    filled(&single, "t", &[], 0).await;
    single
        .client()
        .await
        .produce("t", 0, Compression::None, &[record("value-0")])
        .await
        .unwrap();
    take_point(&single.http_address()).await;
    lose(&mut single).await;
    let mut cluster = TestCluster::prepare(3, &properties);
    run(&cluster.settings(2), |options| {
        options.replication_factor = Some(3);
    })
    .await
    .unwrap();
    cluster.resume_together(&[1, 2, 3]).await;
    let leader = cluster.wait_until_in_sync("t").await;
    cluster.stop(leader).await;
    numbered::send(&cluster, "t", 1..50).await;
    assert_eq!(
        numbered::read(&cluster, "t").await,
        numbered::expected(0..50)
    );
    take_point(&cluster.http_address(cluster.any())).await;
    cluster.stop_all().await;
    let report = run(&single.settings(), |_| {}).await.unwrap();
    assert!(
        report
            .warnings
            .iter()
            .any(|warning| warning.contains("fewer replicas"))
    );
    single.resume().await;
    assert_eq!(values_of(&single, "t").await, numbered::expected(0..50));
    single.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_writes_nothing_and_a_restore_fences_the_old_cluster() {
    expected_errors::allow_lost_prefix();
    let s3 = S3Server::start().await;
    let mut old = TestBroker::start_on_s3(&s3.endpoint(), &[ON_REQUEST]).await;
    let values = filled(&old, "t", &TIERED, 1000).await;
    offloaded(&mut old.client().await, "t").await;
    take_point(&old.http_address()).await;
    old.stop().await;
    let mut new = beside(&old, &[(INTERVAL, "50")]);
    let writes = || ["PUT", "POST", "DELETE"].map(|method| s3.count(method, ""));
    let before = writes();
    run(&new.settings(), |options| options.is_read_only = true)
        .await
        .unwrap();
    let mut client = serve(&mut new, "t").await;
    assert!(read_all(&mut client, "t", 0).await == values);
    produce(&mut client, "t", 1000, 200).await;
    delete_topic(&new.address(), "t").await;
    for line in [
        "POST /tier/restore/finish",
        "POST /tier/scrub",
        "POST /tier/restore-points",
        "DELETE /tier/orphans",
    ] {
        assert_eq!(
            request(&new.http_address(), line, "").await.0,
            409,
            "{line}"
        );
    }
    lose(&mut new).await;
    assert_eq!(writes(), before);

    old.set_property(INTERVAL, "50");
    serve(&mut old, "t").await;
    run(&new.settings(), |options| options.is_forced = true)
        .await
        .unwrap();
    eventually("the old cluster is fenced", || async {
        old.client()
            .await
            .produce("t", 0, Compression::None, &[record("late")])
            .await
            .err()
    })
    .await;
    assert!(old.http_get("/readyz").await.contains("accepts no records"));
    new.resume().await;
    assert!(values_of(&new, "t").await == values);
    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_bundles_go_although_a_restore_point_is_always_in_progress() {
    let s3 = S3Server::start().await;
    let broker =
        TestBroker::start_on_s3(&s3.endpoint(), &[(INTERVAL, "1"), (RETENTION, "1000")]).await;
    let slow = strandline_tests::Fault::SlowFirstByte(std::time::Duration::from_millis(300));
    s3.inject("PUT", "restore-points", u32::MAX, slow);
    let keys = |folder: &str| {
        let mut keys = s3.keys();
        keys.retain(|key| key.contains(folder));
        keys
    };
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    produce(&mut client, "t", 10, 100).await;
    eventually("a tail bundle", || async { keys("/bundles/").pop() }).await;
    delete_topic(&broker.address(), "t").await;
    // Three restore points may have the topic: the newest, the one in progress, and the one that saves
    // its last records. The fourth can go in the same turn of the expiry, before the bundles do.
    for _ in 0..5 {
        let points = || keys("/restore-points/").into_iter();
        let newest = eventually("a restore point", || async { points().max() }).await;
        eventually("its expiry", || async {
            points().all(|key| key > newest).then_some(())
        })
        .await;
    }
    assert_eq!(keys("/bundles/"), Vec::<String>::new());
}
