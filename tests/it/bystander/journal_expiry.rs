//! The expiry of the flush journal, on a file system with many unflushed files of others.

use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::{eventually, with_flush_shim};

use super::{broker_with_bystander, expect_undisturbed};
use crate::cluster::three_brokers::set_configs;

const BROKER_RESOURCE: i8 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn no_producer_waits_while_an_expiry_flushes_the_files_of_others() {
    with_flush_shim(Box::pin(async {
        let checks = [
            ("log.retention.check.interval.ms", "50"),
            ("log.retention.ms", "-1"),
        ];
        let (mut broker, mut bystander) = broker_with_bystander(&checks).await;
        let journal = [2, 3].map(|turn| broker.path().join(format!("log/flush-journal-{turn}")));
        let has_journal = || journal.iter().any(|file| file.exists());
        bystander.work().await;
        assert!(has_journal());

        let hung = HungFlushes::of_file_systems();
        let retention = [("strandline.log.dir.journal.retention.ms", "1000")];
        let mut connection = strandline_client::Connection::open(&broker.address())
            .await
            .unwrap();
        set_configs(&mut connection, BROKER_RESOURCE, "", &retention).await;
        eventually("the expiry begins", || async {
            hung.is_reached().then_some(())
        })
        .await;
        expect_undisturbed(&broker, &mut bystander).await;

        drop(hung);
        eventually("the journal is removed", || async {
            (!has_journal()).then_some(())
        })
        .await;
        bystander.work().await;
        broker.stop().await;
    }))
    .await;
}
