//! Runs a test in a process of its own, for tests that measure or disturb the process.

use std::future::Future;
use std::path::PathBuf;
use std::process::Command;

use crate::flush_shim;

const ISOLATED: &str = "STRANDLINE_ISOLATED_TEST";

/// Starts the test binary again for the test `name` alone, and runs `body` there.
pub async fn in_own_process(name: &str, body: impl Future<Output = ()>) {
    if is_isolated() {
        return body.await;
    }
    run_isolated(name, &[]).await;
}

/// Runs the current test in a process that has preloaded the [`flush_shim`].
pub async fn with_flush_shim(body: impl Future<Output = ()>) {
    if is_isolated() {
        return body.await;
    }
    let directory = tempfile::tempdir().unwrap();
    let variables = [
        ("LD_PRELOAD", flush_shim::build(directory.path()).unwrap()),
        (flush_shim::HANGS, directory.path().join("hangs")),
        (flush_shim::READ_HANGS, directory.path().join("read-hangs")),
        (flush_shim::SYNCFS_HANGS, directory.path().join("syncfs")),
    ];
    run_isolated(
        std::thread::current()
            .name()
            .expect("a test's thread has its name"),
        &variables,
    )
    .await;
}

fn is_isolated() -> bool {
    std::env::var_os(ISOLATED).is_some()
}

async fn run_isolated(name: &str, variables: &[(&str, PathBuf)]) {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args(["--exact", name])
        .env(ISOLATED, "1")
        .envs(variables.iter().cloned());
    let output = tokio::task::spawn_blocking(move || child.output());
    let output = output.await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let passed = output.status.success() && text.contains(" 1 passed");
    assert!(passed, "{text}{}", String::from_utf8_lossy(&output.stderr));
}
