//! Readers. They run beside the writers and the faults, at the places where a log changes.

use anyhow::{Result, bail};
use rand::RngExt;
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::{EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED};

use super::Worker;
use crate::client::{FetchPlan, is_retriable, tolerate};
use crate::history::now_ms;
use crate::model::Isolation::{ReadCommitted, ReadUncommitted};
use crate::model::{Before, Fetched, Lookup, TopicId};
use crate::random::{pause, pick};
use crate::violation::Rule;

impl Worker<'_> {
    pub(super) fn read_from_log_start(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let offset = self.position(topic, EARLIEST)?;
        self.read(topic, offset, 3)
    }

    /// Reads the segment that retention removes next, several times over.
    pub(super) fn read_oldest_local(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let offset = self.position(topic, EARLIEST_LOCAL)?;
        (0..4).try_for_each(|_| self.read(topic, offset, 1))
    }

    /// Reads across the start of the local log or the end of the remote one.
    pub(super) fn read_tier_boundary(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let boundary = pick(&mut self.rng, &[EARLIEST_LOCAL, LATEST_TIERED]);
        let offset = self.position(topic, boundary)? - self.rng.random_range(0..4);
        self.read(topic, offset, 3)
    }

    pub(super) fn read_anywhere(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let end_offset = self.end_offset(topic)?;
        let offset = self.rng.random_range(0..=end_offset);
        self.read(topic, offset, 2)
    }

    pub(super) fn read_tail(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let offset = self.end_offset(topic)? - self.rng.random_range(0..10);
        self.read(topic, offset, 2)
    }

    pub(super) fn look_up_timestamp(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.look_up(topic).map(drop)
    }

    /// Leaves responses unread in their sockets while the logs change, as a consumer on a slow network does.
    pub(super) fn read_slowly(&mut self) -> Result<()> {
        let mut pending = Vec::new();
        for topic in self.run.logs() {
            let oldest = self.position(topic, EARLIEST_LOCAL)?;
            let end_offset = self.end_offset(topic)?.max(oldest);
            for offset in [oldest, self.rng.random_range(oldest..=end_offset)] {
                let plan = self.plan(topic, offset, &[300_000, 1 << 20]);
                let before = self.run.model().before(topic);
                pending.push((before, plan, self.client.begin_fetch(plan)?));
            }
        }
        pause(&mut self.rng, 1_500);
        for (before, plan, fetch) in pending {
            let fetched = fetch.finish();
            if !fetched.as_ref().is_err_and(is_retriable) {
                self.check_response(before, plan, fetched)?;
            }
        }
        Ok(())
    }

    /// The high watermark, which must cover every known record.
    pub fn end_offset(&mut self, topic: TopicId) -> Result<i64> {
        let before = self.run.model().before(topic);
        let (offset, _) = self.client.list_offset(topic, LATEST, ReadUncommitted)?;
        self.run.model().check_end_offset(before, offset)?;
        Ok(offset)
    }

    /// The offset for one of the special timestamps of ListOffsets.
    pub fn position(&mut self, topic: TopicId, timestamp: i64) -> Result<i64> {
        let before = self.run.model().before(topic);
        let (offset, _) = self.client.list_offset(topic, timestamp, ReadUncommitted)?;
        if timestamp == EARLIEST {
            self.run.model().check_log_start(before, offset, now_ms())?;
        }
        Ok(offset)
    }

    /// Looks up a time at, or next to, that of a random record.
    pub fn look_up(&mut self, topic: TopicId) -> Result<Lookup> {
        let before = self.run.model().before(topic);
        let offset = self.rng.random_range(0..=before.end_offset);
        let timestamp_ms = self.run.model().timestamp_from(topic, offset);
        let target_ms = timestamp_ms.unwrap_or_else(now_ms) + self.rng.random_range(-1..=1);
        let found = self.client.list_offset(topic, target_ms, ReadUncommitted)?;
        let lookup = Lookup {
            target_ms,
            found: Some(found).filter(|(offset, _)| *offset >= 0),
        };
        self.run.model().check_lookup(before, lookup, now_ms())?;
        Ok(lookup)
    }

    /// Returns `None` for an OFFSET_OUT_OF_RANGE that the model permits.
    pub fn unless_out_of_range(
        &mut self,
        before: Before,
        plan: FetchPlan,
        fetched: Result<Fetched>,
    ) -> Result<Option<Fetched>> {
        let fetched = tolerate(fetched, &[ErrorCode::OffsetOutOfRange])?;
        if fetched.is_none() {
            self.run
                .model()
                .check_out_of_range(before, plan.offset, now_ms())?;
            self.check_earliest_is_above(plan)?;
        }
        Ok(fetched)
    }

    /// A consumer that is out of range asks for the earliest offset, and must make progress.
    fn check_earliest_is_above(&mut self, plan: FetchPlan) -> Result<()> {
        let FetchPlan { topic, offset, .. } = plan;
        let earliest = self.position(topic, EARLIEST)?;
        let leader_epoch = self.run.partition_state(topic).leader_epoch;
        if earliest <= offset && leader_epoch == plan.known_leader_epoch {
            bail!(Rule::EarliestOffset.broken(format!(
                "offset {offset} of t{topic} is out of range, and the same leader (epoch {leader_epoch}) then reports {earliest} as the earliest"
            )));
        }
        Ok(())
    }

    /// Follows the log from `offset` for at most `fetches` requests.
    fn read(&mut self, topic: TopicId, offset: i64, fetches: usize) -> Result<()> {
        let mut plan = self.plan(topic, offset.max(0), &[1, 5_000, 5_000, 200_000]);
        for _ in 0..fetches {
            let before = self.run.model().before(topic);
            let fetched = self.client.fetch(plan);
            match self.check_response(before, plan, fetched)? {
                Some(next_offset) if next_offset > plan.offset => plan.offset = next_offset,
                _ => break,
            }
        }
        Ok(())
    }

    fn plan(&mut self, topic: TopicId, offset: i64, max_bytes: &[i32]) -> FetchPlan {
        FetchPlan {
            topic,
            offset,
            isolation: pick(
                &mut self.rng,
                &[ReadCommitted, ReadCommitted, ReadUncommitted],
            ),
            max_bytes: pick(&mut self.rng, max_bytes),
            known_leader_epoch: self.run.partition_state(topic).leader_epoch,
        }
    }

    /// Returns the offset of the next fetch.
    fn check_response(
        &mut self,
        before: Before,
        plan: FetchPlan,
        fetched: Result<Fetched>,
    ) -> Result<Option<i64>> {
        let Some(fetched) = self.unless_out_of_range(before, plan, fetched)? else {
            return Ok(None);
        };
        self.run.model().check_fetch(before, &fetched, now_ms())?;
        Ok(Some(fetched.next_offset))
    }
}
