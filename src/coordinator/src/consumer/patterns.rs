//! Subscriptions by regular expression. The coordinator matches nothing itself: a heartbeat of a
//! subscriber takes the pattern away, and its caller returns the topics that this member may describe.

use strandline_types::Now;

use super::group::ConsumerGroup;
use super::record::{ConsumerRecord, ResolvedPattern, names_bytes};
use crate::coordinator::GroupCoordinator;
use crate::outcome::Outcome;

/// The least time between two resolutions of a pattern; Kafka has the same.
const MIN_INTERVAL_MS: i64 = 10_000;

impl GroupCoordinator {
    /// A result that the group cannot take now is dropped, and a later heartbeat asks again.
    pub fn pattern_resolved(
        &mut self,
        group: &str,
        pattern: String,
        resolved: ResolvedPattern,
    ) -> Outcome {
        let mut out = Outcome::default();
        let is_blocked = self.is_blocked(group);
        if let Some(found) = self.consumer_group(group).filter(|_| !is_blocked) {
            found.resolve(pattern, resolved);
            self.settle(group, None, &mut out);
        }
        out
    }
}

impl ConsumerGroup {
    /// The member's pattern, if its topics may be out of date.
    pub(super) fn pattern_to_resolve(&mut self, id: &str, now: Now) -> Option<String> {
        let pattern = &self.durable.members.get(id)?.pattern;
        let is_due = match self.resolutions.get(pattern) {
            None => !pattern.is_empty(),
            Some((asked_at, version)) => {
                let age_ms = now.monotonic.ms_since(*asked_at);
                age_ms >= self.config.pattern_refresh_interval_ms
                    || age_ms >= MIN_INTERVAL_MS && *version != Some(self.cluster.version())
            }
        };
        if !is_due {
            return None;
        }
        self.resolutions
            .insert(pattern.clone(), (now.monotonic, None));
        Some(pattern.clone())
    }

    fn resolve(&mut self, pattern: String, resolved: ResolvedPattern) {
        let before = self.durable.patterns.get(&pattern);
        let differs = before.map_or(!resolved.topics.is_empty(), |b| b.topics != resolved.topics);
        let grows = names_bytes(&resolved.topics) + self.assignment_bytes(&resolved.topics);
        let grows = grows.saturating_sub(before.map_or(0, |before| names_bytes(&before.topics)));
        if !self.index.patterns.contains(&pattern) || !self.has_room_for(grows) {
            return;
        }
        if let Some((_, version)) = self.resolutions.get_mut(&pattern) {
            *version = Some(resolved.version);
        }
        if differs || before.is_none() {
            self.write(ConsumerRecord::Pattern(pattern, Some(resolved)));
        }
        if differs {
            self.bump_epoch();
        }
    }

    pub(super) fn drop_unused_pattern(&mut self, pattern: &str) {
        if self.index.patterns.contains(pattern) {
            return;
        }
        self.resolutions.remove(pattern);
        if self.durable.patterns.contains_key(pattern) {
            self.write(ConsumerRecord::Pattern(pattern.to_owned(), None));
        }
    }
}
