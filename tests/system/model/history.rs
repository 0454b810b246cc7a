//! The events of one seed, with times of day that match the brokers' logs.

use std::sync::Mutex;

/// Events that a failure prints.
const PRINTED_EVENTS: usize = 25;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A fault or an administrative change.
    Event,
    /// A produce or the end of a transaction. These are too many to print.
    Detail,
}

#[derive(Default)]
pub struct History {
    lines: Mutex<Vec<(Kind, String)>>,
}

/// The wall clock, which is also the brokers' clock.
pub fn now_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

impl History {
    pub fn event(&self, text: impl AsRef<str>) {
        self.push(Kind::Event, text.as_ref());
    }

    pub fn detail(&self, text: impl AsRef<str>) {
        self.push(Kind::Detail, text.as_ref());
    }

    /// The last events, without details.
    pub fn short(&self) -> String {
        let lines = self.lines.lock().unwrap();
        let events: Vec<_> = lines.iter().filter(|l| l.0 == Kind::Event).collect();
        let last = &events[events.len().saturating_sub(PRINTED_EVENTS)..];
        last.iter().map(|l| format!("    {}\n", l.1)).collect()
    }

    pub fn full(&self) -> String {
        let lines = self.lines.lock().unwrap();
        lines.iter().map(|l| format!("{}\n", l.1)).collect()
    }

    fn push(&self, kind: Kind, text: &str) {
        let time = chrono::Utc::now().format("%H:%M:%S%.3f");
        let line = format!("{time} {text}");
        self.lines.lock().unwrap().push((kind, line));
    }
}
