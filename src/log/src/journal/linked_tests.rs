//! Partitions and segments that lie on another file system than their log directory.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::time::Instant;

use tempfile::TempDir;

use super::contents::Contents;
use super::replay_tests::{batch_bytes, segment};
use super::{FlushJournal, NAMES};
use crate::LogDir;
use crate::file_systems::file_systems;
use crate::scenario_tests::{append, batch, open};

const BATCHES: u64 = 5;

fn device(path: &Path) -> u64 {
    fs::metadata(path).unwrap().dev()
}

/// `t-0` is a link to the other file system, the segment of `t-1` is one, and `t-2` has none.
fn linked() -> (TempDir, TempDir) {
    let here = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir_in("/dev/shm").unwrap();
    let is_other = device(here.path()) != device(elsewhere.path());
    assert!(is_other, "TMPDIR must not be in /dev/shm");
    fs::create_dir(elsewhere.path().join("t-0")).unwrap();
    symlink(elsewhere.path().join("t-0"), here.path().join("t-0")).unwrap();
    fs::create_dir(here.path().join("t-1")).unwrap();
    fs::write(elsewhere.path().join("file"), []).unwrap();
    symlink(elsewhere.path().join("file"), segment(here.path(), 1)).unwrap();
    fs::create_dir(here.path().join("t-2")).unwrap();
    (here, elsewhere)
}

/// The removal of the journal flushes only the journal's own file system.
#[test]
fn an_append_on_another_file_system_is_flushed_in_its_own_file() {
    let (here, _elsewhere) = linked();
    let dir = LogDir::open(here.path(), 1, None, 0).unwrap();
    let mut journal = FlushJournal::new(&dir, 1 << 20);
    journal.buffer_appends();
    let mut logs = ["t-0", "t-1", "t-2"].map(|n| open(&here.path().join(n), 0, false).unwrap());
    for number in 0..BATCHES {
        for (partition, log) in logs.iter_mut().enumerate() {
            append(log, batch(1, 0)).unwrap();
            // No turn ends by time, however slow the machine is.
            journal.0.lock().began = Instant::now();
            let own = journal.commit(&log.to_flush().0).unwrap();
            assert_eq!(own.is_empty(), partition == 2 && number > 0, "{partition}");
            own.into_iter().for_each(|flush| flush.run().unwrap());
        }
    }
    for partition in 0..3 {
        let bytes = fs::read(segment(here.path(), partition)).unwrap();
        assert_eq!(bytes.len() as u64, batch_bytes(BATCHES));
    }
    let contents = Contents::read(here.path()).unwrap().unwrap();
    let journaled: Vec<_> = contents.ranges.into_keys().collect();
    assert_eq!(journaled, [logs[2].view().segments[0].file_id()]);
    journal.clear().unwrap();
    assert!(NAMES.iter().all(|name| !here.path().join(name).exists()));
}

#[test]
fn a_start_and_a_stop_flush_the_file_system_of_a_linked_directory_or_file() {
    for unlinked in [Path::new("t-0").to_path_buf(), segment(Path::new(""), 1)] {
        let (here, elsewhere) = linked();
        fs::remove_file(here.path().join(unlinked)).unwrap();
        let paths = file_systems(here.path()).unwrap();
        let mut found: Vec<_> = paths.iter().map(|path| device(path)).collect();
        let mut wanted = [here.path(), elsewhere.path()].map(device);
        found.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(found, wanted);
        let dir = LogDir::open(here.path(), 1, None, 0).unwrap();
        dir.mark_clean().unwrap();
    }
}
