//! The end of a seed: with all nodes up and no writer left, every node leads every topic and is read in full.

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use crate::client::{FetchPlan, Unavailable};
use crate::cluster::NodeId;
use crate::history::now_ms;
use crate::model::Isolation::{self, ReadCommitted, ReadUncommitted};
use crate::model::{Before, Fetched, FetchedRecord, Model, TopicId, check_lookup_against_scans};
use crate::operations::Worker;
use crate::run::Run;
use crate::violation::Violation;

const LOOKUPS: usize = 6;

type Check = fn(&mut Model, Before, &Fetched, i64) -> Result<(), Violation>;

pub fn audit(run: &Run, rng: &mut StdRng) -> Result<()> {
    run.history.event("audit");
    let auditors = run.logs().map(|topic| {
        (
            Worker::new(run, format!("audit{topic}"), rng.random()),
            topic,
        )
    });
    run.in_parallel(auditors.collect(), |(mut auditor, topic)| {
        auditor.audit_topic(topic)?;
        if run.has_share_group && !run.has_failed() {
            auditor.check_dead_letters(topic)?;
        }
        auditor.audit_table(topic)?;
        auditor.audit_bucket(topic)
    });
    let mut auditor = Worker::new(run, "audit".into(), rng.random());
    let committed = run.model().groups_and_topics();
    for (group, topic) in committed {
        auditor.check_committed_offset(&group, topic)?;
    }
    auditor
        .client
        .retry("the replication of the internal topics", |client| {
            let problems = client.call_route("GET", "/cluster/status")?["problems"].to_string();
            Ok((!problems.contains("__"))
                .then_some(())
                .ok_or(Unavailable(problems))?)
        })?;
    for node in run.cluster.nodes() {
        auditor.client.check_log_dirs(node)?;
        auditor.client.count_rewrites(node)?;
    }
    Ok(())
}

impl Worker<'_> {
    pub fn audit_topic(&mut self, topic: TopicId) -> Result<()> {
        let mut nodes = self.run.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        // The first leader leads again at the end: a leader can damage the remote segments that the others rely on.
        let rounds = if nodes.len() == 1 { 1 } else { nodes.len() + 1 };
        for _ in 0..rounds {
            self.make_leader(topic, &nodes)?;
            let end_offset = self.await_stable_end(topic)?;
            self.audit_leader(topic, end_offset)?;
            if self.run.has_share_group {
                self.drain_share_group(topic, end_offset)?;
            }
            if !self.settings(topic).tiered {
                self.check_tier_is_unreadable(topic)?;
            }
            nodes.rotate_left(1);
        }
        Ok(())
    }

    /// Waits until all of `replicas` are in sync and the first one leads.
    pub fn make_leader(&mut self, topic: TopicId, replicas: &[NodeId]) -> Result<()> {
        self.event(format!("reassign t{topic} to {replicas:?} and elect"));
        self.client.reassign(topic, replicas)?;
        let what = format!("election of node {} for t{topic}", replicas[0]);
        self.client.retry(&what, |client| {
            client.elect(topic)?;
            let state = client.describe(topic)?;
            if state.leader == Some(replicas[0]) && state.isr.len() == state.replicas.len() {
                return Ok(());
            }
            Err(Unavailable(format!("{state:?}")).into())
        })
    }

    /// Waits until the last stable offset reaches the high watermark, and returns it.
    pub fn await_stable_end(&mut self, topic: TopicId) -> Result<i64> {
        let end_offset = self.end_offset(topic)?;
        let what = format!("last stable offset of t{topic}");
        self.client.retry(&what, |client| {
            let (stable, _) = client.list_offset(topic, LATEST, ReadCommitted)?;
            if stable >= end_offset {
                return Ok(stable);
            }
            Err(Unavailable(format!("{stable}, with the high watermark at {end_offset}")).into())
        })
    }

    pub fn audit_leader(&mut self, topic: TopicId, end_offset: i64) -> Result<()> {
        let leader_epoch = self.run.partition_state(topic).leader_epoch;
        let earlier = self.scan(topic, end_offset, ReadCommitted, Model::check_fetch)?;
        let lookups = (0..LOOKUPS).map(|_| self.look_up(topic));
        let lookups = lookups.collect::<Result<Vec<_>>>()?;
        let later = self.scan(
            topic,
            end_offset,
            ReadUncommitted,
            Model::check_settled_fetch,
        )?;
        let same_leader = self.run.partition_state(topic).leader_epoch == leader_epoch;
        if same_leader && !self.run.model().tiers_may_differ(topic) {
            for lookup in lookups {
                check_lookup_against_scans(topic, lookup, &earlier, &later)?;
            }
        }
        Ok(())
    }

    /// Repeats a fetch until it makes progress.
    pub fn fetch_some(&mut self, plan: FetchPlan, end_offset: i64) -> Result<Fetched> {
        self.client
            .retry(&format!("scan to {end_offset}"), |client| {
                let fetched = client.fetch(plan)?;
                if fetched.next_offset > plan.offset {
                    return Ok(fetched);
                }
                Err(Unavailable(format!("{plan:?} returns nothing")).into())
            })
    }

    /// Reads from the log start to `end_offset`.
    fn scan(
        &mut self,
        topic: TopicId,
        end_offset: i64,
        isolation: Isolation,
        check: Check,
    ) -> Result<Vec<FetchedRecord>> {
        let mut records = Vec::new();
        let mut offset = self.position(topic, EARLIEST)?;
        while offset < end_offset {
            let plan = FetchPlan {
                topic,
                offset,
                isolation,
                max_bytes: 1 << 20,
                known_leader_epoch: self.run.partition_state(topic).leader_epoch,
            };
            let before = self.run.model().before(topic);
            let fetched = self.fetch_some(plan, end_offset);
            if let Some(fetched) = self.unless_out_of_range(before, plan, fetched)? {
                check(&mut self.run.model(), before, &fetched, now_ms())?;
                offset = fetched.next_offset;
                records.extend(fetched.records);
            } else {
                offset = self.position(topic, EARLIEST)?.max(offset + 1);
            }
        }
        Ok(records)
    }
}
