//! Uploads and restore points of a healthy log directory, beside a directory whose flushes hang.

use kafka_protocol::messages as m;
use strandline_client::Connection;
use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::page_cache::evict;
use strandline_tests::segment_files::wait_until_written;
use strandline_tests::{
    Fault, S3Server, TestBroker, TestCluster, eventually, produce_of, with_flush_shim,
};
use strandline_wire::ApiKey;
use strandline_wire::special_timestamp::EARLIEST_LOCAL;

use crate::cluster::three_brokers::set_configs;
use crate::recovery::{ON_REQUEST, next_point, take_point};
use crate::{TIERED, produce, read_all};

/// All partitions share one upload slot, and no segment is bundled.
const PROPERTIES: [(&str, &str); 4] = [
    ("strandline.log.dir.hang.timeout.ms", "4000"),
    ("remote.log.manager.copier.thread.pool.size", "1"),
    ("strandline.remote.bundle.min.partitions", "100"),
    ("default.replication.factor", "1"),
];

/// Five batches, of which each fills a segment.
const RECORDS: usize = 50;
const RECORD_BYTES: usize = 1500;

async fn wait_until_sealed_segments_are_remote(cluster: &TestCluster, topic: &str) {
    eventually("the sealed segments are only in the bucket", || async {
        let mut client = cluster.client(1).await;
        let start = client.list_offset(topic, 0, EARLIEST_LOCAL).await.ok()?;
        (start >= 40).then_some(())
    })
    .await;
}

async fn wait_until_hung(cluster: &TestCluster) {
    eventually("the directory counts as hung", || async {
        let metrics = cluster.http_get(1, "/metrics").await;
        let mut lines = metrics.lines();
        lines
            .any(|line| line.starts_with("strandline_log_dir_hung") && line.ends_with(" 1"))
            .then_some(())
    })
    .await;
}

/// The replica of the topic `hung` waits for its disk in the roll that this batch causes.
async fn roll(connection: &mut Connection) {
    let request = produce_of("hung", 19_900)
        .with_acks(-1)
        .with_timeout_ms(3_600_000);
    let _: m::ProduceResponse = connection.call(ApiKey::Produce, 9, &request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_on_a_hung_disk_keeps_no_upload_slot() {
    with_flush_shim(Box::pin(async {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let properties = TestBroker::s3_properties(&endpoint, &PROPERTIES);
        let mut cluster = TestCluster::start_with_disks(1, &properties).await;
        let mut connection = cluster.connection(1).await;
        // The directories take turns.
        for topic in ["hung", "t"] {
            cluster.create_on(topic, &[1]).await;
            set_configs(&mut connection, 2, topic, &TIERED).await;
        }
        let mut client = cluster.client(1).await;

        // The first upload has the slot, and the second one waits for it.
        let (slow_store, end) = tokio::sync::watch::channel(());
        s3.inject("PUT", "segments", u32::MAX, Fault::HangUntilClosed(end));
        let early = produce(&mut client, "hung", RECORDS, RECORD_BYTES).await;
        eventually("the first upload has begun", || async {
            (s3.count("PUT", "segments") > 0).then_some(())
        })
        .await;
        let dirs = ["a", "b"].map(|name| cluster.path(1).join(name));
        let hung = dirs.iter().find(|dir| dir.join("hung-0").exists()).unwrap();
        assert!(!hung.join("t-0").exists());

        let hang = HungFlushes::in_this_process(std::slice::from_ref(hung));
        let roll = roll(&mut connection);
        let bystander = async {
            wait_until_hung(&cluster).await;
            drop(slow_store);
            let values = produce(&mut client, "t", RECORDS, RECORD_BYTES).await;
            wait_until_sealed_segments_are_remote(&cluster, "t").await;
            drop(hang);
            values
        };
        let ((), values) = tokio::join!(roll, bystander);

        wait_until_sealed_segments_are_remote(&cluster, "hung").await;
        assert_eq!(read_all(&mut client, "t", 0).await, values);
        assert!(read_all(&mut client, "hung", 0).await.starts_with(&early));
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_point_is_incomplete_while_a_leader_waits_for_a_hung_disk() {
    with_flush_shim(Box::pin(async {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let properties = [&PROPERTIES[..], &[ON_REQUEST]].concat();
        let properties = TestBroker::s3_properties(&endpoint, &properties);
        let mut cluster = TestCluster::start_with_disks(1, &properties).await;
        let mut connection = cluster.connection(1).await;
        cluster.create_on("hung", &[1]).await;
        set_configs(&mut connection, 2, "hung", &TIERED).await;
        produce(&mut cluster.client(1).await, "hung", RECORDS, RECORD_BYTES).await;
        let dirs = ["a", "b"].map(|name| cluster.path(1).join(name));
        let hung = dirs.iter().find(|dir| dir.join("hung-0").exists()).unwrap();

        let hang = HungFlushes::in_this_process(std::slice::from_ref(hung));
        let operator = async {
            wait_until_hung(&cluster).await;
            assert_eq!(next_point(&cluster).await["complete"], false);
            let list = cluster.http_get(1, "/tier/restore-points").await;
            assert!(list.contains("unavailable, such as hung-0"), "{list}");
            drop(hang);
        };
        tokio::join!(roll(&mut connection), operator);

        take_point(&cluster.http_address(1)).await;
        cluster.stop_all().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_that_hang_stop_no_restore_point_and_no_consumer_of_another_disk() {
    with_flush_shim(Box::pin(async {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        // The system's temporary directory may be a tmpfs, whose pages cannot be evicted.
        let parent = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let [healthy, hung] = ["a", "b"].map(|name| parent.path().join(name));
        let dirs = format!("{},{}", healthy.display(), hung.display());
        let properties = [&PROPERTIES[..], &[ON_REQUEST, ("log.dirs", &dirs)]].concat();
        let properties = TestBroker::s3_properties(&endpoint, &properties);
        let mut cluster = TestCluster::start(1, &properties).await;
        take_point(&cluster.http_address(1)).await;
        let mut connection = cluster.connection(1).await;
        let mut client = cluster.client(1).await;
        // A read that must not wait can still find its pages, if the disk is very fast. So each
        // directory gets several logs.
        let mut logs = Vec::new();
        for number in 0..12 {
            let topic = format!("t{number}");
            cluster.create_on(&topic, &[1]).await;
            set_configs(&mut connection, 2, &topic, &TIERED).await;
            let values = produce(&mut client, &topic, 10, 100).await;
            let paths = [&hung, &healthy].map(|dir| dir.join(format!("{topic}-0/{:020}.log", 0)));
            let path = paths.into_iter().find(|path| path.exists()).unwrap();
            logs.push((topic, path, values));
        }
        for (_, path, _) in &logs {
            wait_until_written(path, 10).await;
            evict(path).await;
        }

        let hang = HungFlushes::with_reads(std::slice::from_ref(&hung));
        wait_until_hung(&cluster).await;
        assert_eq!(next_point(&cluster).await["complete"], false);
        let mut client = cluster.client(1).await;
        let (on_healthy, on_hung): (Vec<_>, Vec<_>) = logs
            .iter()
            .partition(|(_, path, _)| path.starts_with(&healthy));
        assert_eq!(on_healthy.len(), on_hung.len());
        for (topic, path, values) in on_healthy {
            evict(path).await;
            assert_eq!(read_all(&mut client, topic, 0).await, *values);
        }

        drop(hang);
        take_point(&cluster.http_address(1)).await;
        for (topic, _, values) in on_hung {
            assert_eq!(read_all(&mut client, topic, 0).await, *values);
        }
        cluster.stop_all().await;
    }))
    .await;
}
