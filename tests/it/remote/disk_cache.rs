//! The disk cache of remote segments gets only the space that the log directories do not need.

use strandline_client::{Client, Connection};
use strandline_tests::{TestBroker, eventually};

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::set_configs;
use crate::{TIERED, offloaded, produce, read_all};

const RESERVE: &str = "strandline.log.dir.reserved.bytes";
/// The resource type of a broker's configuration.
const BROKER: i8 = 4;

fn cached_files(broker: &TestBroker) -> usize {
    let folders = std::fs::read_dir(broker.path().join("log-remote-cache")).unwrap();
    let files = folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    files.count()
}

/// A broker that has cached chunks on its disk, and the records of its topic `t`.
async fn with_cached_chunks() -> (TestBroker, Client, Vec<bytes::Bytes>) {
    let properties = [("strandline.remote.cache.memory.bytes", "50000")];
    let broker = TestBroker::start_tiered(&properties).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let values = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    fill_cache(&broker, &values).await;
    (broker, client, values)
}

async fn fill_cache(broker: &TestBroker, values: &[bytes::Bytes]) {
    eventually("chunks are cached on disk", || async {
        assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
        (cached_files(broker) >= 5).then_some(())
    })
    .await;
}

async fn until_empty(broker: &TestBroker) {
    eventually("the cache is empty", || async {
        (cached_files(broker) == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_gives_its_space_to_the_reserve_and_remote_reads_continue() {
    crate::expected_errors::allow_full_directory();
    let (mut broker, mut client, values) = with_cached_chunks().await;
    let id = broker.settings().node_id.to_string();
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(
        &mut connection,
        BROKER,
        &id,
        &[(RESERVE, "9000000000000000")],
    )
    .await;
    until_empty(&broker).await;
    for _ in 0..3 {
        assert_eq!(read_all(&mut client, "t", 0).await, values);
    }
    until_empty(&broker).await;
    set_configs(&mut connection, BROKER, &id, &[(RESERVE, "0")]).await;
    fill_cache(&broker, &values).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_that_is_disabled_gives_its_space_back() {
    let (mut broker, _, values) = with_cached_chunks().await;
    broker.stop().await;
    broker.set_property("strandline.remote.cache.bytes", "0");
    broker.resume().await;
    assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
    assert_eq!(cached_files(&broker), 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_that_nobody_reads_expire_also_those_of_an_earlier_process() {
    let (mut broker, _, values) = with_cached_chunks().await;
    broker.stop().await;
    broker.resume().await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    set_configs(
        &mut connection,
        BROKER,
        "",
        &[("strandline.remote.cache.retention.ms", "3000")],
    )
    .await;
    until_empty(&broker).await;
    fill_cache(&broker, &values).await;
    until_empty(&broker).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_and_side_objects_expire_with_the_chunks() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    let values = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    let cached_bytes = || async {
        let page = broker.http_get("/metrics").await;
        let of_pool = |pool| sample(&page, &format!("strandline_heap_bytes{{pool=\"{pool}\"}}"));
        of_pool("remote-indexes") + of_pool("remote-side-objects")
    };
    assert!(cached_bytes().await > 0);
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let retention = [("strandline.remote.cache.retention.ms", "1000")];
    set_configs(&mut connection, BROKER, "", &retention).await;
    eventually("the caches are empty", || async {
        (cached_bytes().await == 0).then_some(())
    })
    .await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    broker.stop().await;
}
