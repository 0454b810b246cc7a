//! After the audit, every node loses its disks, and one is restored from the bucket. The new cluster
//! must serve all records of the remote segments, from every replica.

use std::ops::Range;

use anyhow::{Result, bail};
use strandline_wire::special_timestamp::{EARLIEST, LATEST_TIERED};

use crate::client::FetchPlan;
use crate::history::now_ms;
use crate::model::Isolation::{ReadCommitted, ReadUncommitted};
use crate::model::TopicId;
use crate::operations::Worker;
use crate::random::pick;
use crate::s3::Fault;
use crate::violation::Rule;

impl Worker<'_> {
    pub fn lose_and_restore_cluster(&mut self) -> Result<()> {
        let (cluster, mut nodes) = (&self.run.cluster, self.run.cluster.nodes());
        // Retention continues until the kill.
        cluster.store.disturb_deletions(Some(Fault::SlowDown));
        let mut remote = Vec::new();
        for topic in 0..self.run.topics.len() {
            let start = self.position(topic, EARLIEST)?;
            let (last, _) = self.client.retry("the last remote offset", |client| {
                client.list_offset(topic, LATEST_TIERED, ReadUncommitted)
            })?;
            remote.extend((start <= last).then_some((topic, start..last + 1)));
        }
        if remote.is_empty() {
            return Ok(());
        }
        self.event(format!("destroy all disks, and restore {remote:?}"));
        cluster.kill(&nodes)?;
        cluster.store.disturb_deletions(None);
        cluster.restore_on_empty_disks(pick(&mut self.rng, &nodes))?;
        self.start_nodes(&nodes)?;
        if cluster.security.is_some() {
            self.client.create_acls()?;
        }
        for (topic, offsets) in remote {
            self.run.count("(topics restored from the bucket)");
            for _ in 0..nodes.len() {
                let (end, _) = self.client.retry("the restored log", |client| {
                    client.list_offset(topic, LATEST_TIERED, ReadUncommitted)
                })?;
                if end + 1 < offsets.end {
                    bail!(Rule::MissingRecord.broken(format!(
                        "t{topic} had {offsets:?} in the bucket, and is restored up to {end}"
                    )));
                }
                self.make_leader(topic, &nodes)?;
                self.read_restored(topic, &offsets)?;
                nodes.rotate_left(1);
            }
        }
        Ok(())
    }

    /// A `read_committed` consumer gets to the end only if the transactions that were open there are completed.
    fn read_restored(&mut self, topic: TopicId, offsets: &Range<i64>) -> Result<()> {
        let mut offset = offsets.start;
        while offset < offsets.end {
            let known_leader_epoch = self.run.partition_state(topic).leader_epoch;
            let plan = FetchPlan {
                topic,
                offset,
                isolation: ReadCommitted,
                max_bytes: 1 << 20,
                known_leader_epoch,
            };
            let before = self.run.model().before(topic);
            let mut fetched = self.fetch_some(plan, offsets.end)?;
            // The bucket does not have the log start offset, and later offsets are assigned again.
            fetched.log_start_offset = fetched.log_start_offset.max(offsets.start);
            fetched.records.retain(|record| record.offset < offsets.end);
            fetched.next_offset = fetched.next_offset.min(offsets.end);
            self.run.model().check_fetch(before, &fetched, now_ms())?;
            offset = fetched.next_offset;
        }
        Ok(())
    }
}
