//! Runs a test in a process of its own, for tests that measure the process.

use std::future::Future;
use std::process::Command;

const ISOLATED: &str = "STRANDLINE_ISOLATED_TEST";

/// Starts the test binary again for the test `name` alone, and runs `body` there.
pub async fn in_own_process(name: &str, body: impl Future<Output = ()>) {
    if std::env::var_os(ISOLATED).is_some() {
        return body.await;
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", name]).env(ISOLATED, "1");
    let output = tokio::task::spawn_blocking(move || child.output());
    let output = output.await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let passed = output.status.success() && text.contains(" 1 passed");
    assert!(passed, "{text}{}", String::from_utf8_lossy(&output.stderr));
}
