//! Eviction from filling disks. With a limit of 0 %, every disk is too full.

use crate::limits::memory_limits::{used, where_records_are_sent};
use crate::server::restore::run;
use strandline_tests::{SharedTier, TestBroker, TestCluster, eventually};
use strandline_wire::special_timestamp::{EARLIEST, EARLIEST_LOCAL, LATEST_TIERED};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::recovery::{
    ON_REQUEST, filled, finish, listed, lose, offset_of, post, take_point, values_of,
    wait_for_offset,
};
use crate::{TIERED, produce, read_all, run_tool};

const DISABLE: &str =
    "--alter --topic t --add-config remote.storage.enable=false,remote.log.delete.on.disable=true";

async fn evict_on(address: &str, broker: i32) {
    assert!(
        run_tool(
            address,
            "kafka-configs",
            &format!(
                "--alter --broker {broker} --add-config strandline.log.dir.eviction.percent=0"
            )
        )
        .await
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_drops_evicted_records_only_if_the_local_retention_would() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let written = filled(
        &broker,
        "t",
        &[TIERED[0], ("remote.copy.lag.ms", "3600000")],
        2000,
    )
    .await;
    evict_on(&broker.address(), 1).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 2000).await;
    broker.stop().await;
    broker.resume().await;
    assert!(!run_tool(&broker.address(), "kafka-configs", DISABLE).await);
    assert_eq!(values_of(&broker, "t").await, written);
    assert!(
        run_tool(
            &broker.address(),
            "kafka-configs",
            &format!("{DISABLE},local.retention.bytes=0")
        )
        .await
    );
    wait_for_offset(&broker, "t", EARLIEST, 2000).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_has_its_leader_upload_the_active_segment() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED[..1]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 2000, 200).await;
    let follower = leader % 3 + 1;
    evict_on(&cluster.address(follower), follower).await;
    let has_first = |id| {
        cluster
            .path(id)
            .join(format!("log/t-0/{:020}.log", 0))
            .exists()
    };
    eventually("the follower has evicted the segment", || async {
        (!has_first(follower)).then_some(())
    })
    .await;
    assert!(has_first(leader));
    assert!(!run_tool(&cluster.address(leader), "kafka-configs", DISABLE).await);
    assert_eq!(
        read_all(&mut cluster.client(leader).await, "t", 0).await,
        written
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_stays_while_its_object_is_missing_or_known_to_be_corrupt() {
    for is_missing in [true, false] {
        let tier = SharedTier::default();
        let mut broker = TestBroker::start(&tier.properties(&[])).await;
        let written = filled(&broker, "t", &TIERED[..2], 500).await;
        wait_for_offset(&broker, "t", LATEST_TIERED, 449).await;
        let mut object = tier.path().join("segments");
        while object.is_dir() {
            object = object
                .read_dir()
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .min()
                .unwrap();
        }
        if is_missing {
            std::fs::remove_file(&object).unwrap();
        } else {
            std::fs::write(&object, vec![0; object.metadata().unwrap().len() as usize]).unwrap();
            broker.http_get("/tier/scrub").await;
        }
        filled(&broker, "other", &TIERED[..2], 500).await;
        evict_on(&broker.address(), 1).await;
        wait_for_offset(&broker, "other", EARLIEST_LOCAL, 450).await;
        eventually("the status names the partition", || async {
            broker
                .http_get("/cluster/tier")
                .await
                .contains("t-0 keeps its segments")
                .then_some(())
        })
        .await;
        assert_eq!(offset_of(&broker, "t", EARLIEST_LOCAL).await, 0);
        assert_eq!(values_of(&broker, "t").await, written);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_drops_no_record_that_a_restore_or_a_clone_has_left_in_the_bucket() {
    let mut broker = TestBroker::start_tiered(&[ON_REQUEST]).await;
    let written = filled(&broker, "t", &TIERED[..2], 500).await;
    wait_for_offset(&broker, "t", LATEST_TIERED, 449).await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    broker.resume().await;
    finish(&broker).await;
    post(&broker, "/tier/clone?topic=t&to=copy").await;
    for topic in ["t", "copy"] {
        assert_eq!(values_of(&broker, topic).await, written);
        let disable = DISABLE.replace("--topic t", &format!("--topic {topic}"));
        assert!(!run_tool(&broker.address(), "kafka-configs", &disable).await);
        let lossy = format!("{disable},local.retention.bytes=0");
        assert!(run_tool(&broker.address(), "kafka-configs", &lossy).await);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn small_early_uploads_share_objects() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let topics: Vec<_> = (0..10).map(|number| format!("t{number}")).collect();
    let mut written = Vec::new();
    for topic in &topics {
        written.push(filled(&broker, topic, &TIERED[..1], 2000).await);
    }
    evict_on(&broker.address(), 1).await;
    for (topic, written) in topics.iter().zip(written) {
        wait_for_offset(&broker, topic, EARLIEST_LOCAL, 2000).await;
        assert_eq!(values_of(&broker, topic).await, written);
    }
    assert!(!listed(&broker, "segments/shared").is_empty());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_keeps_no_evicted_segment_on_the_disk() {
    let directory = where_records_are_sent();
    let log_dir = ("log.dirs", directory.path().to_str().unwrap());
    let mut broker = TestBroker::start_tiered(&[log_dir]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED[..1]).await.unwrap();
    produce(&mut client, "t", 3000, 10_000).await;
    // A Fetch of version 4 for all of the partition.
    let all = i32::MAX.to_be_bytes();
    let request = [
        &b"\0\x01\0\x04\0\0\0\x01\xff\xff\xff\xff\xff\xff\0\0\0\0\0\0\0\0"[..],
        &all,
        b"\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0",
        &all,
    ]
    .concat();
    // If the kernel has dropped a page of the segment, the response is a copy and holds no file.
    let _frozen = eventually("a response is sent from the segment's file", || async {
        let mut frozen = TcpStream::connect(broker.address()).await.unwrap();
        frozen.write_u32(request.len() as u32).await.unwrap();
        frozen.write_all(&request).await.unwrap();
        let length = frozen.read_u32().await.unwrap();
        (length > 20_000_000 && used(&broker, "answers").await == 0).then_some(frozen)
    })
    .await;
    evict_on(&broker.address(), 1).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 3000).await;
    // This disk has space, so the file may stay as a spare. A full disk ends recycling in the same way.
    let no_spares = "--alter --broker 1 --add-config strandline.log.dir.recycling.ms=0";
    assert!(run_tool(&broker.address(), "kafka-configs", no_spares).await);
    eventually("the connection is closed", || async {
        let page = broker.http_get("/metrics").await;
        page.contains("cause=\"slow-reader\"} 1").then_some(())
    })
    .await;
    broker.stop().await;
}
