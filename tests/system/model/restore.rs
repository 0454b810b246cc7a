//! After the audit, every node loses its disks twice. The cluster from a restore point must pass the
//! audit again, also for a topic that is deleted and undeleted. The salvaged one must serve all records
//! of the remote segments, from every replica.

use std::ops::Range;

use anyhow::{Result, bail};
use rand::RngExt;
use strandline_wire::special_timestamp::{EARLIEST, LATEST_TIERED};

use crate::client::FetchPlan;
use crate::history::now_ms;
use crate::layout::{name_of, topic_of};
use crate::model::Isolation::{ReadCommitted, ReadUncommitted};
use crate::model::TopicId;
use crate::operations::Worker;
use crate::random::pick;
use crate::s3::Fault;
use crate::violation::Rule;

impl Worker<'_> {
    pub fn lose_and_restore_cluster(&mut self) -> Result<()> {
        let (run, nodes) = (self.run, self.run.cluster.nodes());
        for key in ["interval.ms", "retention.ms"] {
            self.client
                .configure_brokers(&format!("strandline.remote.restore.point.{key}"), "600000")?;
        }
        self.client.take_restore_point()?;
        self.register_unsaved_schemas()?;
        self.event("destroy all disks, and restore the restore point");
        run.cluster.kill(&nodes)?;
        let node = pick(&mut self.rng, &nodes);
        if self.rng.random_bool(0.5) {
            self.event("drill, restore, and undo the restore");
            run.cluster.tier_command(node, &["drill"])?;
            run.cluster.restore_on_empty_disks(node, &[])?;
            run.cluster.tier_command(node, &["restore", "--undo"])?;
            run.count("(restores undone)");
        }
        run.cluster.restore_on_empty_disks(node, &[])?;
        run.model().note_restore();
        self.start_nodes(&nodes)?;
        let operations = self.client.retry("the operations", |client| {
            client.call_route("GET", "/cluster/operations")
        })?;
        if operations["decommissions"] != serde_json::json!([]) {
            bail!(
                Rule::BrokerFailure
                    .broken(format!("the restored cluster has inherited {operations}"))
            );
        }
        let auditors = run.logs().map(|topic| {
            (
                Worker::new(run, format!("restored{topic}"), self.rng.random()),
                topic,
            )
        });
        run.in_parallel(auditors.collect(), |(mut auditor, topic)| {
            auditor.audit_topic(topic)
        });
        self.audit_schemas()?;
        self.register_unsaved_schemas()?;
        let committed = run.model().groups_and_topics();
        for (group, topic) in committed {
            self.check_committed_offset(&group, topic)?;
        }
        if run.source.is_some() && !run.has_failed() {
            self.continue_restored_link()?;
        }
        self.client.retry("the end of the restore", |client| {
            client.call_route("POST", "/tier/restore/finish")
        })?;
        run.count("(clusters restored from a restore point)");
        run.logs().try_for_each(|topic| self.audit_table(topic))?;
        let undeleted = self.rng.random_range(run.logs());
        self.delete_and_undelete(undeleted)?;
        self.salvage(undeleted)
    }

    fn delete_and_undelete(&mut self, topic: TopicId) -> Result<()> {
        self.event(format!("delete and undelete t{topic}"));
        self.client.delete_topic(topic)?;
        self.client
            .create_from_restore_point(&format!("/tier/undelete?topic={}", name_of(topic)))?;
        self.run.model().note_restore();
        self.make_leader(topic, &self.run.cluster.nodes())?;
        let end_offset = self.await_stable_end(topic)?;
        self.run.count("(topics undeleted)");
        self.audit_leader(topic, end_offset)
    }

    /// The segments of the `undeleted` topic lie under two topic ids, which a salvage does not join.
    fn salvage(&mut self, undeleted: TopicId) -> Result<()> {
        let (cluster, mut nodes) = (&self.run.cluster, self.run.cluster.nodes());
        // Retention continues until the kill.
        cluster.store.disturb_deletions(Some(Fault::SlowDown));
        let mut remote = Vec::new();
        for topic in self
            .run
            .logs()
            .filter(|topic| topic_of(*topic) != topic_of(undeleted))
        {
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
        cluster.restore_on_empty_disks(pick(&mut self.rng, &nodes), &["--salvage"])?;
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
