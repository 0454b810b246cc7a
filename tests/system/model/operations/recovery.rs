//! Clones and scrubs beside the workload. A clone is read when it is new, and again before its deletion.

use anyhow::{Result, bail};
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use super::Worker;
use crate::client::{FetchPlan, tolerate};
use crate::history::now_ms;
use crate::layout::name_of;
use crate::model::ClonedTopic;
use crate::model::Isolation::{ReadCommitted, ReadUncommitted};
use crate::violation::Rule;

impl Worker<'_> {
    pub(super) fn clone_topic(&mut self) -> Result<()> {
        if !self.run.has_restore_points {
            return Ok(());
        }
        let source = self.any_topic();
        let clone = self.run.model().begin_clone(source);
        self.event(format!("clone t{source} to t{}", clone.topic));
        self.client.create_from_restore_point(&format!(
            "/tier/clone?topic={}&to={}",
            name_of(source),
            name_of(clone.topic)
        ))?;
        self.read_clone(&clone)?;
        self.run.count("(topics cloned)");
        self.run.clones.lock().unwrap().insert(0, clone);
        self.retire_clones(2)
    }

    /// Reads and deletes all but the newest clones.
    pub fn retire_clones(&mut self, kept: usize) -> Result<()> {
        let mut clones = self.run.clones.lock().unwrap();
        while clones.len() > kept
            && let Some(clone) = clones.pop()
        {
            self.read_clone(&clone)?;
            self.event(format!("delete clone t{}", clone.topic));
            self.client.delete_topic(clone.topic)?;
        }
        Ok(())
    }

    /// The store loses nothing, so every finding is a false alarm or a deletion by mistake.
    pub(super) fn scrub(&mut self) -> Result<()> {
        let mut path = "/tier/scrub".to_owned();
        loop {
            let report = self
                .client
                .retry("a scrub", |client| client.call_route("GET", &path))?;
            if let Some(fault) = report["faults"]
                .as_array()
                .into_iter()
                .flatten()
                .find(|fault| fault["kind"] != "unreadable")
            {
                bail!(Rule::MissingRecord.broken(format!("the scrub reports {fault}")));
            }
            let Some(cursor) = report["next"].as_str() else {
                return Ok(());
            };
            path = format!("/tier/scrub?cursor={cursor}");
        }
    }

    fn read_clone(&mut self, clone: &ClonedTopic) -> Result<()> {
        let (topic, mut offset) = (clone.topic, 0);
        let (end_offset, _) = self.client.list_offset(topic, LATEST, ReadUncommitted)?;
        self.run
            .model()
            .check_end_offset(clone.source, end_offset)?;
        loop {
            let start = self
                .client
                .list_offset(topic, EARLIEST, ReadUncommitted)?
                .0
                .max(offset);
            if start >= end_offset {
                return Ok(());
            }
            let known_leader_epoch = self.run.partition_state(topic).leader_epoch;
            let plan = FetchPlan {
                topic,
                offset: start,
                isolation: ReadCommitted,
                max_bytes: 1 << 20,
                known_leader_epoch,
            };
            if let Some(mut fetched) = tolerate(
                self.fetch_some(plan, end_offset),
                &[ErrorCode::OffsetOutOfRange],
            )? {
                (fetched.fetch_offset, fetched.log_start_offset) =
                    (offset, fetched.log_start_offset.max(start));
                self.run.model().check_clone(clone, &fetched, now_ms())?;
                offset = fetched.next_offset;
            }
        }
    }
}
