//! The expiry of the flush journal, on a file system with many unflushed files of others.

use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::{eventually, with_flush_shim};

use super::broker_with_bystander;

#[tokio::test(flavor = "multi_thread")]
async fn no_producer_waits_while_an_expiry_flushes_the_files_of_others() {
    with_flush_shim(Box::pin(async {
        let (mut broker, mut bystander) = broker_with_bystander(&[
            ("log.retention.check.interval.ms", "50"),
            ("log.retention.ms", "-1"),
            ("strandline.log.dir.journal.retention.ms", "1000"),
        ])
        .await;
        let journal = [2, 3].map(|turn| broker.path().join(format!("log/flush-journal-{turn}")));
        let has_journal = || journal.iter().any(|file| file.exists());
        let is_removed = || async { (!has_journal()).then_some(()) };
        // No expiry is running then, so the flush that hangs is the first one of the next expiry.
        eventually("the first journal is removed", is_removed).await;
        let hung = HungFlushes::of_file_systems();
        bystander.work().await;
        eventually("the expiry begins", || async {
            hung.is_reached().then_some(())
        })
        .await;
        for _ in 0..3 {
            bystander.work().await;
        }
        assert!(has_journal());

        drop(hung);
        eventually("the journal is removed", is_removed).await;
        bystander.work().await;
        broker.stop().await;
    }))
    .await;
}
