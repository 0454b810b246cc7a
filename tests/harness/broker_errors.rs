//! Fails a test whose brokers log an ERROR that the test has not allowed, or panic.
//!
//! Tests share one process and one subscriber, so each line must be traced to its test. A task is
//! known by its runtime. A broker's own threads are known by their timer slack: Linux copies it to
//! each new thread, and a test adds its number to it, in nanoseconds. A line of any other thread
//! counts for all running tests, unless one of them has allowed it.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use strandline_broker::Server;
use tempfile::TempDir;
use tokio::runtime::{Handle, Id};

/// One more than Linux's default, which unmarked threads have.
const FIRST_SLACK_NS: usize = 50_001;
const MAX_KEPT_ERRORS: usize = 20;
/// A busy machine misses the deadlines of a stop. The model test, with real processes, rejects these lines.
const ALWAYS_ALLOWED: [&str; 2] = ["a shutdown step timed out", "a task did not stop"];

#[derive(Default)]
struct Test {
    runtime: Option<Id>,
    /// The brokers and clusters that exist.
    watches: usize,
    allowed: Vec<String>,
    errors: Vec<String>,
}

impl Test {
    fn allows(&self, line: &str) -> bool {
        let own = self.allowed.iter().map(String::as_str);
        own.chain(ALWAYS_ALLOWED).any(|text| line.contains(text))
    }

    fn note(&mut self, line: &str) {
        if self.watches > 0 && self.errors.len() < MAX_KEPT_ERRORS && !self.allows(line) {
            self.errors.push(line.trim_end().to_owned());
        }
    }
}

/// The position is the number of a test.
static TESTS: Mutex<Vec<Test>> = Mutex::new(Vec::new());

thread_local! {
    static MARK: Cell<Option<usize>> = const { Cell::new(None) };
    static ABANDONED: RefCell<Vec<Abandoned>> = const { RefCell::new(Vec::new()) };
}

fn tests() -> MutexGuard<'static, Vec<Test>> {
    TESTS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn runtime() -> Option<Id> {
    Handle::try_current().ok().map(|handle| handle.id())
}

fn slack_file() -> Option<PathBuf> {
    let thread = std::fs::read_link("/proc/thread-self").ok()?;
    let directory = Path::new("/proc").join(thread.file_name()?);
    Some(directory.join("timerslack_ns"))
}

fn mark_thread(number: usize) {
    if MARK.replace(Some(number)) != Some(number)
        && let Some(file) = slack_file()
    {
        // Without the mark, the lines of new threads count for all tests.
        let _ = std::fs::write(file, (FIRST_SLACK_NS + number).to_string());
    }
}

fn test_of_thread() -> Option<usize> {
    MARK.get().or_else(|| {
        let slack = std::fs::read_to_string(slack_file()?).ok()?;
        let slack_ns: usize = slack.trim().parse().ok()?;
        slack_ns.checked_sub(FIRST_SLACK_NS)
    })
}

fn test_of_runtime(tests: &[Test]) -> Option<usize> {
    let runtime = runtime()?;
    tests.iter().rposition(|test| test.runtime == Some(runtime))
}

/// The number of the calling test, which gets one if it has none.
fn own_test(tests: &mut Vec<Test>) -> usize {
    let known = match runtime() {
        Some(_) => test_of_runtime(tests),
        None => MARK.get(),
    };
    let number = known.unwrap_or(tests.len());
    if known.is_none() {
        tests.push(Test {
            runtime: runtime(),
            ..Test::default()
        });
    }
    mark_thread(number);
    number
}

/// Marks a thread of a test's runtime, which is older than the test's first mark.
pub(crate) fn note_activity() {
    if MARK.get().is_none()
        && let Some(number) = test_of_runtime(&tests())
    {
        mark_thread(number);
    }
}

pub(crate) fn note_error(line: &str) {
    let mut tests = tests();
    let number = test_of_runtime(&tests).or_else(test_of_thread);
    if let Some(test) = number.and_then(|number| tests.get_mut(number)) {
        return test.note(line);
    }
    let mut running = tests.iter().filter(|test| test.watches > 0);
    if !running.any(|test| test.allows(line)) {
        let line = format!("(perhaps of another test) {line}");
        tests.iter_mut().for_each(|test| test.note(&line));
    }
}

/// A panic in a task, such as a failed `debug_assert!`, ends only that task.
fn note_panics() {
    let earlier = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let file = panic.location().map_or("", |place| place.file());
        let is_ours = file.starts_with("src/") || file.starts_with("tiering/");
        if is_ours && !file.contains("/tests/") {
            note_error(&panic.to_string());
        }
        earlier(panic);
    }));
}

/// The brokers of the calling test may log an ERROR that contains `text`.
pub fn allow_error(text: &str) {
    let mut tests = tests();
    let number = own_test(&mut tests);
    let test = &mut tests[number];
    test.allowed.push(text.to_owned());
    test.errors.retain(|line| !line.contains(text));
}

/// A broker that was not stopped. Its threads end with the test's thread, because thousands of idle
/// threads slow the other tests down.
struct Abandoned {
    stop_threads: Option<Box<dyn FnOnce() + Send>>,
    _directory: Option<TempDir>,
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        let Some(stopping) = self.stop_threads.take().map(std::thread::spawn) else {
            return;
        };
        // A test may have left a disk hung.
        let deadline = Instant::now() + Duration::from_secs(2);
        while !stopping.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Keeps the directory of a broker that was not stopped until the test's thread ends. The broker's
/// threads would otherwise log its removal as a failure.
pub(crate) fn abandon(server: &Server, directory: Option<TempDir>) {
    let abandoned = Abandoned {
        stop_threads: server.thread_stopper().map(|stop| Box::new(stop) as _),
        _directory: directory,
    };
    ABANDONED.with_borrow_mut(|kept| kept.push(abandoned));
}

/// Collects the errors of the calling test, and panics with them when it is dropped.
pub(crate) struct ErrorWatch(usize);

impl ErrorWatch {
    pub fn start() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(note_panics);
        crate::logs::show_logs();
        let mut tests = tests();
        let number = own_test(&mut tests);
        tests[number].watches += 1;
        Self(number)
    }
}

impl Drop for ErrorWatch {
    fn drop(&mut self) {
        let errors = {
            let test = &mut tests()[self.0];
            test.watches -= 1;
            std::mem::take(&mut test.errors)
        };
        assert!(
            errors.is_empty() || std::thread::panicking(),
            "a broker has logged errors that the test does not name with `allow_error`:\n{}",
            errors.join("\n")
        );
    }
}
