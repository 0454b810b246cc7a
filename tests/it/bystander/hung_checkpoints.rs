//! A follower whose checkpoint takes as long as the test likes.

use std::fs::File;

use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{TestCluster, eventually, with_flush_shim};

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::set_configs;
use crate::replica::compaction::{EAGER, OFTEN, write};
use crate::replica::replica_life_cycle::compact;
use crate::replica::stale_leaders::reassign;

const FETCHED: &str = "kafka_server_brokertopicmetrics_replicationbytesin_total";

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_notes_its_first_gaps_delays_no_other_partition_of_its_fetcher() {
    with_flush_shim(Box::pin(async {
        let properties = [
            OFTEN,
            ("strandline.log.dir.hang.timeout.ms", "600000"),
            ("replica.lag.time.max.ms", "3600000"),
        ];
        let mut cluster = TestCluster::start(3, &properties).await;
        cluster.create_on("other", &[1, 2]).await;
        let both = cluster.wait_for("other", "both are in sync", |p| p.isr.len() == 2);
        both.await;
        cluster.create_on("t", &[1]).await;
        set_configs(&mut cluster.connection(1).await, 2, "t", &EAGER).await;
        for _ in 0..2 {
            write(&mut cluster.client(1).await, "t", 10).await;
        }
        compact(&cluster, 1, &[1]).await;

        let file = cluster
            .path(2)
            .join("log/replication-offset-checkpoint.tmp");
        let hung = eventually("the file exists for long enough to be named", || async {
            let mut options = File::options();
            options.append(true).create(true).open(&file).unwrap();
            let list = std::env::var_os("FLUSH_HANGS").unwrap();
            HungFlushes::begin(list.into(), std::slice::from_ref(&file)).ok()
        })
        .await;
        reassign(&cluster, "t", &[1, 2]).await;
        eventually("the new replica has fetched records", || async {
            (sample(&cluster.http_get(2, "/metrics").await, FETCHED) > 0).then_some(())
        })
        .await;

        send(&cluster, "other", 0..10).await;
        assert_eq!(read(&cluster, "other").await, expected(0..10));
        for (topic, in_sync) in [("other", 2), ("t", 1)] {
            let partition = cluster.wait_for(topic, "the state", |_| true).await;
            assert_eq!(partition.isr.len(), in_sync, "{topic}");
        }
        drop(hung);
        let both = cluster.wait_for("t", "both are in sync", |p| p.isr.len() == 2);
        both.await;
        cluster.stop_all().await;
    }))
    .await;
}
