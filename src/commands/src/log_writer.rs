//! Writes a server's log lines on a thread of their own, because standard error can be a file on a
//! disk that hangs, or a pipe that nobody reads.
//!
//! A thread waits for its line, so that a crash loses none. If one wait times out, no thread waits
//! until the queue is empty again.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use strandline_types::sync::{Condvar, Mutex};

const MAX_WAIT: Duration = Duration::from_millis(100);
/// Further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct LogWriter {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct State {
    queue: Vec<u8>,
    /// Both count from the start of the process.
    queued_bytes: u64,
    written_bytes: u64,
    dropped_lines: u64,
    is_stalled: bool,
}

impl LogWriter {
    pub(crate) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self::default());
        let shared = writer.clone();
        let thread = std::thread::Builder::new().name("log-writer".into());
        #[expect(clippy::disallowed_methods, reason = "it ends with the process")]
        thread.spawn(move || shared.run(output))?;
        Ok(writer)
    }

    /// Waits for the queued lines, before the process ends.
    pub(crate) fn wait_until_written(&self, limit: Duration) {
        let is_behind = |state: &mut State| state.written_bytes < state.queued_bytes;
        self.written
            .wait_while_for(&mut self.state.lock(), is_behind, limit);
    }

    fn run(&self, mut output: impl Write) {
        loop {
            let mut state = self.state.lock();
            self.queued
                .wait_while(&mut state, |state| state.queue.is_empty());
            let lines = std::mem::take(&mut state.queue);
            let dropped = std::mem::take(&mut state.dropped_lines);
            drop(state);
            // No other place could report an error.
            let _ = output.write_all(&lines);
            if dropped > 0 {
                tracing::warn!(
                    dropped,
                    "log lines were dropped, because standard error did not take them"
                );
            }
            let mut state = self.state.lock();
            state.written_bytes += lines.len() as u64;
            state.is_stalled &= !state.queue.is_empty();
            self.written.notify_all();
        }
    }
}

/// Writes a message that is no log line to standard error, through the writer if there is one.
pub(crate) fn write_message(writer: Option<&LogWriter>, message: &str) {
    match writer {
        Some(mut writer) => drop(writer.write_all(format!("strandline: {message}\n").as_bytes())),
        None => eprintln!("strandline: {message}"),
    }
}

/// Each write is one whole line.
impl Write for &LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if !state.queue.is_empty() && state.queue.len() + line.len() > MAX_QUEUED_BYTES {
            state.dropped_lines += 1;
            return Ok(line.len());
        }
        state.queue.extend_from_slice(line);
        state.queued_bytes += line.len() as u64;
        let end = state.queued_bytes;
        self.queued.notify_one();
        let must_wait = |state: &mut State| !state.is_stalled && state.written_bytes < end;
        if self
            .written
            .wait_while_for(&mut state, must_wait, MAX_WAIT)
            .timed_out()
        {
            state.is_stalled = true;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_pipe_that_nobody_reads_blocks_no_thread_and_gets_the_lines_that_fit() {
        let (mut reader, pipe) = io::pipe().unwrap();
        let writer = LogWriter::start(pipe).unwrap();
        let line = |number: u8| vec![number; 1 << 20];
        for number in 0..20 {
            (&*writer).write_all(&line(number)).unwrap();
        }
        let state = writer.state.lock();
        let kept = state.queued_bytes >> 20;
        assert!((4..=8).contains(&kept), "{kept}");
        drop(state);

        let mut bytes = line(0);
        let mut numbers = Vec::new();
        for _ in 0..kept {
            reader.read_exact(&mut bytes).unwrap();
            assert_eq!(bytes, line(bytes[0]));
            numbers.push(bytes[0]);
        }
        assert!(numbers.starts_with(&[0, 1, 2, 3]) && numbers.is_sorted());
        writer.wait_until_written(Duration::from_secs(60));
        assert!(!writer.state.lock().is_stalled);
    }
}
