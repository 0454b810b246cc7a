//! The expiry of the flush journal. Only Linux flushes a file system without opening its files.

use std::time::Duration;

use super::creation_tests::{is_alone, take_descriptors};
use super::mailbox_tests::batch;
use super::table_tests::{Node, create};
use super::{Acks, ReservedSpace};

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_expires_without_a_free_file_descriptor() {
    if !is_alone("the_journal_expires_without_a_free_file_descriptor") {
        return;
    }
    let mut node = Node::with_space(ReservedSpace {
        reserved_bytes: 0,
        journal_bytes: 1 << 20,
    });
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    // The first flush of a segment bypasses the journal.
    for _ in 0..2 {
        let reply = partition.append(batch(), Acks::All).await.unwrap();
        reply.await.unwrap();
    }
    let journal = node.home().with_file_name("flush-journal-1");
    assert!(journal.exists());

    let log_dirs = &node.manager.log_dirs;
    let taken = take_descriptors();
    log_dirs.expire_journal(partition.log_dir(), Duration::ZERO);
    drop(taken);
    assert!(!journal.exists());
    assert!(!log_dirs.is_failed(partition.log_dir()));
    node.manager.shutdown().await;
}
