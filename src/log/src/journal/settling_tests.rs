//! A journal is removed while the segments of its last turn are being flushed.
#![expect(
    clippy::disallowed_methods,
    reason = "a thread that hangs must not keep the test from failing"
)]

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::NAMES;
use super::settling::Settling;
use super::tests::with_open_journal;
use crate::Segment;

const PATIENCE: Duration = Duration::from_mins(1);

/// The segment's flushes wait until the result is dropped.
fn hang_flushes(segment: Arc<Segment>) -> mpsc::Sender<()> {
    let ((release, released), (begin, begun)) = (mpsc::channel(), mpsc::channel());
    std::thread::spawn(move || {
        segment.durability.flush_with(|| {
            begin.send(()).unwrap();
            released.recv().unwrap_err();
            Ok(())
        })
    });
    begun.recv().unwrap();
    release
}

#[test]
fn a_removal_waits_only_for_the_running_flush_of_a_turn() {
    let (directory, path, mut journal) = with_open_journal();
    let open = |offset| Arc::new(Segment::open(path.parent().unwrap(), offset).unwrap());
    let segments = [100, 200].map(open);
    let [running, _next] = segments.clone().map(hang_flushes);
    let is_interrupted = {
        let settling = &mut journal.0.lock().settling;
        let turn = segments.iter().map(Arc::downgrade).collect();
        settling.begin(turn).unwrap();
        settling.is_interrupted.clone()
    };
    let has_journal = || NAMES.iter().any(|n| directory.path().join(n).exists());
    assert!(has_journal());

    let (end, ended) = mpsc::channel();
    std::thread::spawn(move || end.send(journal.clear().is_ok()));
    let deadline = Instant::now() + PATIENCE;
    // The removal ends at once if the first flush has not begun yet.
    while has_journal() && !is_interrupted.load(Ordering::Acquire) {
        assert!(Instant::now() < deadline, "the turn is not interrupted");
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(running);
    assert_eq!(ended.recv_timeout(PATIENCE), Ok(true));
    assert!(!has_journal());
}

/// A removal can be postponed after its interruption, and the file of the turn is then still needed.
#[test]
fn an_interrupted_turn_is_complete_only_after_another_flush() {
    let directory = tempfile::tempdir().unwrap();
    let segment = Arc::new(Segment::open(directory.path(), 0).unwrap());
    let mut settling = Settling::default();
    // The interruption thus precedes the first flush.
    settling.is_interrupted.store(true, Ordering::Release);
    settling.begin([Arc::downgrade(&segment)].into()).unwrap();
    settling.interrupt(directory.path()).unwrap();
    assert!(!settling.is_complete());

    settling.resume().unwrap();
    settling.wait(directory.path()).unwrap();
    assert!(settling.is_complete());
}
