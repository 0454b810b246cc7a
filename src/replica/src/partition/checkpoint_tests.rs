//! Checkpoints whose files are slow or cannot be written.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::MetadataRecord;
use strandline_types::Offset;
use strandline_wire::ErrorCode;

use super::mailbox_tests::batch;
use super::table_tests::{Node, create, id, state};
use super::{Acks, Partition};

/// Writes of a file fail until this is dropped. A missing path does not fail the log directory.
struct FailingWrites(PathBuf);

impl FailingWrites {
    fn of(directory: &Path, file: &str) -> Self {
        let temporary = directory.join(format!("{file}.tmp"));
        std::os::unix::fs::symlink("missing/file", &temporary).unwrap();
        Self(temporary)
    }
}

impl Drop for FailingWrites {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).unwrap();
    }
}

async fn append(partition: &Partition, acks: Acks) -> Result<Offset, ErrorCode> {
    let appending = partition.append(batch(), acks).await.unwrap();
    let result = appending.await.unwrap().results.remove(0);
    result
        .map(|info| info.base_offset)
        .map_err(|error| error.code())
}

/// A leader with three records and their checkpoint.
async fn checkpointed_leader() -> (Node, Arc<Partition>) {
    let mut node = Node::new();
    node.apply(create(1)).await;
    let partition = node.get().unwrap();
    for _ in 0..3 {
        append(&partition, Acks::All).await.unwrap();
    }
    node.manager.write_checkpoints();
    (node, partition)
}

fn recovery_point(node: &Node, partition: &Partition) -> Offset {
    let dir = &node.manager.log_dirs.dirs[partition.log_dir()];
    dir.read_recovery_points().unwrap()[&partition.topic_partition]
}

async fn truncate(node: &Node, partition: &Partition, offset: Offset) {
    let truncation = node
        .manager
        .run_and_checkpoint(partition, move |owned| owned.log.truncate(offset).unwrap());
    assert!(truncation.await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_fail_until_the_checkpoint_of_a_truncation_is_written() {
    let (node, partition) = checkpointed_leader().await;
    let log_dir = &node.manager.log_dirs.dirs[partition.log_dir()].path;
    let failing = FailingWrites::of(log_dir, "recovery-point-offset-checkpoint");
    truncate(&node, &partition, 1).await;
    for acks in [Acks::None, Acks::All] {
        assert_eq!(
            append(&partition, acks).await,
            Err(ErrorCode::KafkaStorageError)
        );
    }
    assert_eq!(partition.view().log_end_offset, 1);
    assert_eq!(recovery_point(&node, &partition), 3);

    drop(failing);
    let retries = async {
        let mut attempts = tokio::time::interval(Duration::from_millis(50));
        while append(&partition, Acks::None).await != Ok(1) {
            attempts.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), retries)
        .await
        .unwrap();
    assert_eq!(recovery_point(&node, &partition), 1);
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_to_the_last_complete_checkpoint_replaces_a_partial_one() {
    let (node, partition) = checkpointed_leader().await;
    append(&partition, Acks::All).await.unwrap();
    let log_dir = &node.manager.log_dirs.dirs[partition.log_dir()].path;
    let failing = FailingWrites::of(log_dir, "replication-offset-checkpoint");
    assert_eq!(node.manager.write_checkpoints_of(partition.log_dir()), 1);
    assert_eq!(recovery_point(&node, &partition), 4);

    drop(failing);
    truncate(&node, &partition, 3).await;
    assert_eq!(recovery_point(&node, &partition), 3);
    node.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_epochs_of_a_replica_do_not_wait_for_those_of_another() {
    let mut node = Node::new();
    let mut records = create(1);
    records.extend((1..4).map(|partition| MetadataRecord::Partition {
        topic_id: id(1),
        partition,
        state: state(),
    }));
    node.apply(records).await;
    let log_dir = node.get().unwrap().log_dir();
    let mut files = Vec::new();
    for partition in node.manager.in_log_dir(log_dir) {
        append(&partition, Acks::All).await.unwrap();
        let home = &node.manager.log_dirs.dirs[log_dir].path;
        files.push(home.join(format!(
            "{}/leader-epoch-checkpoint",
            partition.topic_partition
        )));
    }
    let [first, second] = <[_; 2]>::try_from(files).unwrap();
    assert!(!second.exists());
    // The write of a named pipe waits for a reader.
    let pipe = first.with_extension("tmp");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );

    let manager = node.manager.clone();
    let writing = tokio::task::spawn_blocking(move || manager.write_checkpoints());
    let written = tokio::time::timeout(Duration::from_mins(1), async {
        while !second.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let written = written.await;
    std::fs::read(&pipe).unwrap();
    writing.await.unwrap();
    assert!(written.is_ok());
    node.manager.shutdown().await;
}
