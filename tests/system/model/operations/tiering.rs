//! Disabling and enabling tiered storage on live topics, and the checks of the bucket.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Result, bail};
use rand::RngExt;
use rand::seq::IndexedRandom;
use strandline_wire::special_timestamp::EARLIEST;

use super::Worker;
use crate::client::Unavailable;
use crate::model::TopicId;
use crate::random::{pause, pick};
use crate::s3::Fault;
use crate::violation::{Rule, Violation};

/// Two segments: a deletion that is interrupted can leave one of them.
const MIN_OBJECTS: usize = 4;
const LONGEST_DELETION_FAULT: Duration = Duration::from_secs(15);

impl Worker<'_> {
    pub(super) fn disable_tiering(&mut self) -> Result<()> {
        self.during_deletion(Self::check_tier_is_unreadable)
    }

    pub(super) fn disable_tiering_and_elect(&mut self) -> Result<()> {
        self.during_deletion(Self::change_leader)
    }

    /// Enables tiered storage again during the deletion, perhaps between two leader changes.
    pub(super) fn disable_and_enable_tiering(&mut self) -> Result<()> {
        self.during_deletion(|worker, topic| {
            if worker.rng.random() {
                worker.change_leader(topic)?;
            }
            worker.set_tiering(topic, true)?;
            if worker.rng.random() {
                worker.change_leader(topic)?;
            }
            Ok(())
        })
    }

    pub(super) fn enable_tiering(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.set_tiering(topic, true)
    }

    /// A leader that knows that tiered storage is disabled has no remote segment, whether or not
    /// the objects are deleted yet.
    pub fn check_tier_is_unreadable(&mut self, topic: TopicId) -> Result<()> {
        let last = self.client.last_remote_offset_once_disabled(topic)?;
        if last >= 0 {
            bail!(Rule::TieringDisabled.broken(format!(
                "t{topic} is not tiered, and its leader has remote segments up to offset {last}"
            )));
        }
        Ok(())
    }

    /// Waits until the bucket holds the topic's readable segments and nothing else.
    pub fn audit_bucket(&mut self, topic: TopicId) -> Result<()> {
        let store = &self.run.cluster.store;
        let topic_id = self.client.topic_id(topic)?;
        let is_tiered = self.settings(topic).tiered;
        let logs = self.run.siblings(topic);
        let audited = self.client.retry("the audit of the bucket", |client| {
            let readable = if is_tiered {
                logs.iter()
                    .map(|log| client.remote_bytes(*log))
                    .sum::<Result<_>>()?
            } else {
                0
            };
            let objects = store.objects_of(&topic_id);
            let wrong = compare(&objects, readable);
            wrong.map_or(Ok(()), |wrong| Err(Unavailable(wrong).into()))
        });
        audited.map_err(|error| match error.downcast::<Violation>() {
            Ok(late) => Rule::LeakedObject
                .broken(format!("t{topic}: {}", late.detail))
                .into(),
            Err(error) => error,
        })
    }

    /// Disables a topic that has several remote segments, if there is one, and runs `next` while the
    /// store deletes slowly or not at all.
    fn during_deletion(&mut self, next: fn(&mut Self, TopicId) -> Result<()>) -> Result<()> {
        let store = &self.run.cluster.store;
        let mut candidates = Vec::new();
        for topic in self.run.logs() {
            if self.run.topic(topic).profile.disables_tiering
                && self.settings(topic).tiered
                && store.objects_of(&self.client.topic_id(topic)?).len() >= MIN_OBJECTS
            {
                candidates.push(topic);
            }
        }
        let Some(topic) = candidates.choose(&mut self.rng).copied() else {
            return Ok(());
        };
        let fault = match pick(&mut self.rng, &[None, None, Some(0), Some(150)]) {
            Some(delay_ms) => Fault::SlowFirstByte(Duration::from_millis(delay_ms)),
            None => Fault::SlowDown,
        };
        self.event(format!("store: {fault:?} for the deletion of t{topic}"));
        store.disturb_deletions(Some(fault));
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            // A starting node may wait for the store, while this worker waits for that node.
            scope.spawn(move || {
                let _ = ended.recv_timeout(LONGEST_DELETION_FAULT);
                store.disturb_deletions(None);
            });
            self.set_tiering(topic, false)?;
            self.run.count("(topics disabled with remote segments)");
            let max_ms = pick(&mut self.rng, &[0, 500, 500]);
            pause(&mut self.rng, max_ms);
            next(self, topic)
        })
    }

    /// Asks for an election, and checks the log start of the leader after it.
    fn change_leader(&mut self, topic: TopicId) -> Result<()> {
        self.elect_another_replica(topic)?;
        self.position(topic, EARLIEST).map(drop)
    }

    fn set_tiering(&mut self, topic: TopicId, tiered: bool) -> Result<()> {
        let mut settings = self.settings(topic);
        settings.tiered = tiered;
        self.configure(topic, settings)
    }
}

/// The difference between a topic's objects and readable segments of `readable_bytes`, if any.
fn compare(objects: &[(String, usize)], readable_bytes: usize) -> Option<String> {
    let of_kind = |extension: &'static str| {
        let all = objects.iter();
        all.filter_map(move |(key, bytes)| Some((key.strip_suffix(extension)?, *bytes)))
    };
    let bytes: usize = of_kind(".log").map(|(_, bytes)| bytes).sum();
    let names = |extension| of_kind(extension).map(|(name, _)| name);
    let is_exact = bytes == readable_bytes
        && names(".log").eq(names(".side"))
        && (readable_bytes > 0 || objects.is_empty());
    let count = objects.len();
    (!is_exact).then(|| {
        format!("{readable_bytes} bytes are readable; {count} objects have {bytes} bytes of log")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_holds_both_objects_of_each_readable_segment_and_no_other() {
        let table: [(&[&str], usize, bool); 7] = [
            (&[], 0, true),
            (&["a.log", "a.side"], 10, true),
            (&["a.log", "a.side"], 0, false),
            (&["a.log", "a.side"], 20, false),
            (&["a.log"], 10, false),
            (&["a.log", "a.side", "b.side"], 10, false),
            (&["a.page"], 0, false),
        ];
        for (keys, readable_bytes, is_exact) in table {
            let objects: Vec<_> = keys.iter().map(|key| ((*key).to_owned(), 10)).collect();
            let found = compare(&objects, readable_bytes);
            assert_eq!(found.is_none(), is_exact, "{keys:?}: {found:?}");
        }
    }
}
