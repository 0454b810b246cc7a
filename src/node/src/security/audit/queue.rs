//! Lines of the audit log that wait. A line stays until it is written, so a target that fails for a while loses none.

use std::collections::VecDeque;

use bytes::Bytes;
use serde_json::json;
use strandline_types::TimestampMs;

const QUEUE_BYTES: usize = 4 << 20;
/// Lines of one write, and the longest line: half of the default of `max.message.bytes`.
const WRITE_BYTES: usize = 512 << 10;

#[derive(Default)]
pub struct Queue {
    lines: VecDeque<Bytes>,
    bytes: usize,
    pub dropped: u64,
    /// The part of `dropped` that lines have reported.
    reported: u64,
}

impl Queue {
    pub fn push(&mut self, line: String) {
        if line.len() > WRITE_BYTES || self.bytes + line.len() > QUEUE_BYTES {
            self.dropped += 1;
        } else {
            self.bytes += line.len();
            self.lines
                .push_back(line.into_bytes().into_boxed_slice().into());
        }
    }

    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// The lines of the next write. Queues the report of dropped lines as soon as there is room for it.
    pub fn oldest(&mut self, now_ms: TimestampMs) -> Vec<Bytes> {
        if self.dropped > self.reported {
            let missing = self.dropped - self.reported;
            let report = json!({"time_ms": now_ms, "missing_lines": missing}).to_string();
            if self.bytes + report.len() <= QUEUE_BYTES {
                self.reported = self.dropped;
                self.push(report);
            }
        }
        let mut bytes = 0;
        let fitting = self.lines.iter().take_while(|line| {
            bytes += line.len();
            bytes <= WRITE_BYTES
        });
        fitting.cloned().collect()
    }

    /// Removes the oldest lines, which are written.
    pub fn remove(&mut self, count: usize) {
        for _ in 0..count {
            self.bytes -= self.lines.pop_front().map_or(0, |line| line.len());
        }
    }
}
