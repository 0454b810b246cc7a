//! Evicts a file from the page cache, so that the next read comes from the disk.

use std::path::Path;
use std::process::Command;

use crate::eventually;

/// The kernel keeps pages that are in use, so the eviction is repeated until no page is left.
pub async fn evict(path: &Path) {
    // `mincore` needs unsafe code in Rust. The C compiler is a prerequisite of the build anyway.
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("evict");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/harness/evict.c");
    let compiled = Command::new("cc")
        .arg(source)
        .arg("-o")
        .arg(&program)
        .status();
    assert!(compiled.unwrap().success());
    eventually("the pages are evicted", || async {
        let output = Command::new(&program).arg(path).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        (output.stdout.trim_ascii() == b"0").then_some(())
    })
    .await;
}
