//! A user of the web console pages through a topic, forward or backward.

use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use serde_json::json;

use super::Worker;
use crate::history::now_ms;
use crate::layout::{name_of, partition_of};
use crate::model::Fetched;
use crate::model::Isolation::{ReadCommitted, ReadUncommitted};
use crate::random::pick;

const PAGES: usize = 3;
/// A replaced leader may respond with its own offsets for so long.
const LEADER_LEASE: Duration = Duration::from_secs(1);

impl Worker<'_> {
    /// Every offset that a response no longer lists as unread must be accounted for.
    pub(super) fn search_in_console(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let known_end = self.run.model().before(topic).end_offset;
        let start = self.rng.random_range(0..=known_end);
        let direction = pick(&mut self.rng, &["forward", "backward"]);
        let (isolation, isolation_name) = pick(
            &mut self.rng,
            &[
                (ReadCommitted, "read_committed"),
                (ReadUncommitted, "read_uncommitted"),
            ],
        );
        let mut range = json!({"partition": partition_of(topic), "start": start, "end": start + self.rng.random_range(1..200)});
        for _ in 0..PAGES {
            let request = json!({
                "topic": name_of(topic),
                "direction": direction,
                "isolation": isolation_name,
                "ranges": [range],
                // Few enough that no record is truncated.
                "limit": self.rng.random_range(1..12),
                "max_bytes": pick(&mut self.rng, &[1, 50_000, 4 << 20]),
                "max_seconds": 2,
            });
            let before = self.run.model().before(topic);
            let (mut found, mut records) = self.client.search(&request)?;
            if found["logs"][0]["start"].as_i64() < Some(before.log_start_offset) {
                // Unlike the model's client, a broker with outdated metadata names no newer leader epoch.
                self.run.count("(console pages from a replaced leader)");
                std::thread::sleep(LEADER_LEASE);
                (found, records) = self.client.search(&request)?;
            }
            let bounds = |of: &serde_json::Value| of["start"].as_i64().zip(of["end"].as_i64());
            let ((start, end), (log_start_offset, log_end)) = bounds(&range)
                .zip(bounds(&found["logs"][0]))
                .context("a range has no bounds")?;
            range = found["ranges"][0].clone();
            let (fetch_offset, next_offset) = match bounds(&range) {
                None => (start, end.min(log_end).max(start)),
                Some((unread_start, _)) if direction == "forward" => (start, unread_start),
                Some((_, unread_end)) => (unread_end, end.min(log_end)),
            };
            if !records.is_empty() {
                self.run.count("(console pages with records)");
            }
            let searched = Fetched {
                isolation,
                fetch_offset,
                next_offset,
                log_start_offset,
                records,
            };
            self.run.model().check_search(before, &searched, now_ms())?;
            if range.is_null() {
                break;
            }
        }
        Ok(())
    }
}
