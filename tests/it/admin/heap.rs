//! The metrics of the heap by pool.

use strandline_tests::{TestBroker, eventually};

use crate::bystander::metric;
use crate::recovery::filled;
use crate::{TIERED, offloaded, read_all, timestamp};

#[tokio::test(flavor = "multi_thread")]
async fn the_heap_is_reported_by_pool_and_a_cache_shows_its_records() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let values = filled(&broker, "t", &TIERED, 1000).await;
    let mut client = broker.client().await;
    offloaded(&mut client, "t").await;
    let bytes_of = async |pool: &str| {
        metric(
            &broker,
            &format!("strandline_heap_bytes{{pool=\"{pool}\"}}"),
        )
        .await as usize
    };
    assert_eq!(bytes_of("remote-chunks").await, 0);
    assert_eq!(bytes_of("remote-lookup-results").await, 0);
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    assert_eq!(client.list_offset("t", 0, timestamp(5)).await.unwrap(), 5);
    eventually("the cache has the remote records", || async {
        let bytes = bytes_of("remote-chunks").await;
        (990 * 200..2 * 990 * 200).contains(&bytes).then_some(())
    })
    .await;
    for pool in ["remote-indexes", "remote-lookup-results", "metadata-log"] {
        assert!(bytes_of(pool).await > 0, "{pool}");
    }
    assert_eq!(bytes_of("rest").await > 0, cfg!(target_os = "linux"));
    broker.stop().await;
}
