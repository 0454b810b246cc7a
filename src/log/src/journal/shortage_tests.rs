//! A process without a free file descriptor postpones its flushes, and loses nothing.

use std::fs::File;
use std::process::Command;
use std::time::Instant;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::replay_tests::{BATCHES, Crashed, keep_batches, records};
use crate::LogDir;
use crate::scenario_tests::{append, batch};

/// Set in the child process in which a test may use up all file descriptors.
const ALONE: &str = "STRANDLINE_TEST_IS_ALONE";

/// Whether this is the test's own process. If not, runs the test in one.
pub(crate) fn is_alone(name: &str) -> bool {
    if std::env::var_os(ALONE).is_some() {
        let limit = Rlimit {
            current: Some(200),
            ..getrlimit(Resource::Nofile)
        };
        setrlimit(Resource::Nofile, limit).unwrap();
        return true;
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    let output = child.arg(name).env(ALONE, "1").output();
    let said = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(said.contains(" 1 passed"), "{said}");
    false
}

pub(crate) fn take_descriptors() -> Vec<File> {
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

#[test]
fn a_flush_waits_for_a_file_descriptor_for_either_file_of_the_journal() {
    if !is_alone("a_flush_waits_for_a_file_descriptor_for_either_file_of_the_journal") {
        return;
    }
    let steps: [fn(&mut Crashed); 2] = [
        |crashed| crashed.journal.clear().unwrap(),
        |crashed| crashed.turn(),
    ];
    for needs_a_new_file in steps {
        let mut crashed = Crashed::named();
        needs_a_new_file(&mut crashed);
        append(&mut crashed.logs[0], batch(1, 100)).unwrap();
        let (segments, _) = crashed.logs[0].to_flush();
        let taken = take_descriptors();
        let error = crashed.journal.flush(&segments).unwrap_err();
        drop(taken);
        assert!(error.postpones_flush(), "{error}");
        // No turn ends by time, however slow the machine is.
        crashed.journal.0.lock().began = Instant::now();
        crashed.journal.flush(&segments).unwrap();
        // A copy needs the segment's name, which the postponed frame had too.
        let copy = crashed.copy();
        keep_batches(copy.path(), 0, BATCHES as u64);
        LogDir::open(copy.path(), 1, None, 0).unwrap();
        assert!(records(copy.path()) == records(crashed.path()));
    }
}

/// The portable flush of a file system opens each file.
#[cfg(target_os = "linux")]
#[test]
fn a_cut_and_the_removal_of_the_journal_need_no_file_descriptor() {
    if !is_alone("a_cut_and_the_removal_of_the_journal_need_no_file_descriptor") {
        return;
    }
    let crashed = Crashed::named();
    crashed.turn();
    let segment = crashed.logs[0].view().segments[0].clone();
    segment.truncate(2).unwrap();
    let taken = take_descriptors();
    let flushed = super::flush_truncation(&segment);
    drop(taken);
    flushed.unwrap();
    let wanted = records(crashed.path());
    super::replay(crashed.path()).unwrap();
    assert!(records(crashed.path()) == wanted);
}

#[test]
fn the_name_of_a_new_segment_waits_for_a_file_descriptor() {
    if !is_alone("the_name_of_a_new_segment_waits_for_a_file_descriptor") {
        return;
    }
    let mut crashed = Crashed::named();
    let new = crate::Segment::open(&crashed.path().join("t-0"), 100).unwrap();
    let segments = [std::sync::Arc::new(new)];
    let taken = take_descriptors();
    let attempts = [(); 2].map(|()| crashed.journal.flush(&segments));
    drop(taken);
    for attempt in attempts {
        assert!(attempt.unwrap_err().postpones_flush());
    }
    crashed.journal.flush(&segments).unwrap();
}
