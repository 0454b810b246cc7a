//! A bound on the lines of one kind in the log. [`LogWindow`] is pure: the caller gives the time.

use std::time::{Duration, Instant};

use crate::sync::Mutex;

/// Admits a number of lines in each window of time and counts the others.
#[derive(Debug)]
pub struct LogWindow {
    max_lines: u32,
    length: Duration,
    began: Option<Instant>,
    lines: u32,
    left_out: u64,
}

/// A line that may be written.
#[derive(Debug, PartialEq, Eq)]
pub struct AdmittedLine {
    /// Lines left out since the last one that was written.
    pub left_out: u64,
    /// No more lines follow in this window.
    pub last: bool,
}

impl LogWindow {
    #[must_use]
    pub const fn new(max_lines: u32, length: Duration) -> Self {
        Self {
            max_lines,
            length,
            began: None,
            lines: 0,
            left_out: 0,
        }
    }

    /// Whether the next line would be left out.
    #[must_use]
    pub fn is_full(&self, now: Instant) -> bool {
        !self.is_over(now) && self.lines >= self.max_lines
    }

    fn is_over(&self, now: Instant) -> bool {
        let over = |began| now.saturating_duration_since(began) >= self.length;
        self.began.is_none_or(over)
    }

    /// Counts a line that another limit has left out.
    pub fn leave_out(&mut self) {
        self.left_out += 1;
    }

    /// `None` where the line is to be left out.
    pub fn admit(&mut self, now: Instant) -> Option<AdmittedLine> {
        if self.is_over(now) {
            self.began = Some(now);
            self.lines = 0;
        }
        if self.lines >= self.max_lines {
            self.leave_out();
            return None;
        }
        self.lines += 1;
        Some(AdmittedLine {
            left_out: std::mem::take(&mut self.left_out),
            last: self.lines == self.max_lines,
        })
    }
}

/// A window that threads share, on the clock of the process.
#[derive(Debug)]
pub struct SharedLogWindow(Mutex<LogWindow>);

impl SharedLogWindow {
    #[must_use]
    pub const fn new(max_lines: u32, length: Duration) -> Self {
        Self(Mutex::new(LogWindow::new(max_lines, length)))
    }

    /// `None` where the line is to be left out.
    pub fn admit(&self) -> Option<AdmittedLine> {
        let mut window = self.0.lock();
        window.admit(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_window_are_bounded_and_the_next_one_says_how_many_were_left_out() {
        let length = Duration::from_secs(60);
        let mut window = LogWindow::new(10, length);
        let start = Instant::now();
        for line in 1..=10 {
            let expected = AdmittedLine {
                left_out: 0,
                last: line == 10,
            };
            assert_eq!(window.admit(start), Some(expected));
        }
        for _ in 0..7 {
            assert_eq!(window.admit(start + length / 2), None);
        }
        let next = AdmittedLine {
            left_out: 7,
            last: false,
        };
        assert_eq!(window.admit(start + length), Some(next));
        let after = AdmittedLine {
            left_out: 0,
            last: false,
        };
        assert_eq!(window.admit(start + length), Some(after));
    }
}
