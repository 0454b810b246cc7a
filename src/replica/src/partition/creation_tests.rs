//! A new replica whose creation fails is created later, without a restart.

use std::fs::File;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::table_tests::{Node, contains, create, paths};

/// Set in the child process in which a test may use up all file descriptors.
const ALONE: &str = "STRANDLINE_TEST_IS_ALONE";

/// Whether this is the test's own process. If not, runs the test in one.
pub(super) fn is_alone(name: &str) -> bool {
    if std::env::var_os(ALONE).is_none() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.arg(name).env(ALONE, "1").output();
        let stdout = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(stdout.contains(" 1 passed"), "{stdout}");
        return false;
    }
    let limit = Rlimit {
        current: Some(200),
        ..getrlimit(Resource::Nofile)
    };
    setrlimit(Resource::Nofile, limit).unwrap();
    true
}

pub(super) fn take_descriptors() -> Vec<File> {
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

async fn expect_creation(mut node: Node) {
    node.apply(Vec::new()).await;
    node.append("record").await;
    assert!(contains(&node.bytes(), "record"));
    assert_eq!(node.manager.failed_count(), 0);
    node.manager.shutdown().await;
}

/// Each number of spare file descriptors lets another step fail, up to the first flush.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_is_created_when_there_are_file_descriptors_again() {
    if !is_alone("a_new_replica_is_created_when_there_are_file_descriptors_again") {
        return;
    }
    for spare in 0.. {
        let mut node = Node::new();
        let mut taken = take_descriptors();
        taken.truncate(taken.len() - spare);
        node.apply(create(1)).await;
        drop(taken);
        let was_enough = node.get().is_some();
        assert_eq!(node.manager.has_postponed(), !was_enough, "{spare} spare");
        assert_eq!(node.manager.log_dirs.usable().count(), 2, "{spare} spare");
        expect_creation(node).await;
        if was_enough {
            return assert!(spare > 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_whose_log_directory_fails_is_created_in_another_one() {
    let mut node = Node::new();
    let [first, _] = paths(node.parent.path());
    std::fs::rename(first, node.parent.path().join("unmounted")).unwrap();
    node.apply(create(1)).await;
    assert!(node.get().is_none() && node.manager.log_dirs.is_failed(0));
    expect_creation(node).await;
}
