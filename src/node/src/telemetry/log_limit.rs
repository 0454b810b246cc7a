//! A [`LogWindow`] for each subject, such as a partition, and one for all subjects together.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use strandline_types::{LogWindow, MonotonicMs};

/// Each subject has one line in this time, and all together have `MOST_LINES`.
const WINDOW: Duration = Duration::from_secs(10);
const MOST_LINES: u32 = 10;
const MAX_SUBJECTS: usize = 10_000;

#[derive(Debug)]
pub struct LogLimit<K> {
    subjects: HashMap<K, LogWindow>,
    all: LogWindow,
    /// Stands for the time 0.
    origin: Instant,
}

impl<K> Default for LogLimit<K> {
    fn default() -> Self {
        Self {
            subjects: HashMap::new(),
            all: LogWindow::new(MOST_LINES, WINDOW),
            origin: Instant::now(),
        }
    }
}

impl<K: Hash + Eq> LogLimit<K> {
    /// `None` if the line must be left out; otherwise the subject's lines that were left out before.
    pub fn line(&mut self, subject: K, now: MonotonicMs) -> Option<u64> {
        let elapsed_ms = now.ms_since(MonotonicMs::default()).max(0) as u64;
        let now = self.origin.checked_add(Duration::from_millis(elapsed_ms))?;
        if self.subjects.len() >= MAX_SUBJECTS {
            self.subjects.retain(|_, window| window.is_full(now));
        }
        let window = self.subjects.entry(subject);
        let window = window.or_insert(LogWindow::new(1, WINDOW));
        if self.all.is_full(now) {
            window.leave_out();
            return None;
        }
        let line = window.admit(now)?;
        self.all.admit(now).map(|_| line.left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL_MS: i64 = WINDOW.as_millis() as i64;

    #[test]
    fn one_line_a_subject_and_interval_and_the_rest_is_counted() {
        let mut limit = LogLimit::default();
        let start = MonotonicMs::default();
        assert_eq!(limit.line("p", start), Some(0));
        for ms in 1..1000 {
            assert_eq!(limit.line("p", start.plus_ms(ms)), None);
        }
        assert_eq!(limit.line("q", start.plus_ms(5)), Some(0));
        assert_eq!(limit.line("p", start.plus_ms(INTERVAL_MS)), Some(999));
        assert_eq!(limit.line("p", start.plus_ms(2 * INTERVAL_MS)), Some(0));
    }

    #[test]
    fn many_subjects_share_a_number_of_lines_and_none_is_remembered_for_ever() {
        let mut limit = LogLimit::default();
        let start = MonotonicMs::default();
        let lines = (0..100_000).filter(|n| limit.line(*n, start).is_some());
        assert_eq!(lines.count(), MOST_LINES as usize);
        assert!(limit.subjects.len() <= MAX_SUBJECTS);
        let later = start.plus_ms(INTERVAL_MS);
        assert!(limit.line(1_000_000, later).is_some());
        assert!(limit.subjects.len() <= MAX_SUBJECTS);
    }
}
