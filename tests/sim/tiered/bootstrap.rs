//! New replicas that start after the uploaded segments. The plan, the commit of the eviction and
//! the restart of the log are separate steps, between which anything may happen.

use rand::RngExt;
use strandline_log::LeaderEpochs;
use strandline_metadata::{CommandExtension, Eviction};
use strandline_replication::fetch::Restart;
use strandline_tiering::bootstrap::{LeaderLog, Skip, skippable_log};
use strandline_types::LeaderEpoch;

use super::cluster::Cluster;
use super::{Defect, Level, Scenario, expect, run};
use crate::replica::ReplicatedLog;

/// A skip whose segments the store has confirmed.
pub struct PendingSkip {
    request: Eviction,
    log_start: i64,
    lineage: LeaderEpochs,
}

impl Cluster {
    /// Whether an empty follower sends a probe. The setting changes at random.
    pub fn probes(&mut self, at: usize, leader_epoch: LeaderEpoch) -> bool {
        let log = skippable_log(&self.brokers[at % 3].image, self.id(at), leader_epoch);
        let remote_end = || log.map(|log| log.highest_remote_offset() + 1);
        self.replicas[at].disk.range().may_skip(remote_end) && self.mixing.random_range(0..4) > 0
    }

    /// Returns whether the follower skips any segment.
    pub fn plan_skip(&mut self, at: usize, leader: usize, reason: Restart) -> bool {
        if !self.scenario.skips_uploaded || self.store_is_down {
            return false;
        }
        let theirs = &self.replicas[leader];
        let log_start = theirs.disk.log_start;
        let described = LeaderLog {
            partition: self.id(at),
            leader_epoch: theirs.leads.unwrap(),
            log_start_offset: log_start,
            local_start_offset: theirs.disk.local_start(),
        };
        let Some(mut skip) = Skip::plan(self.brokers[at % 3].image.clone(), described) else {
            return false;
        };
        let log = skip.log().clone();
        let segments = log
            .readable()
            .filter_map(|entry| self.bucket.segments_of(entry));
        for segment in segments.flatten() {
            let responds = self.mixing.random_range(0..20) > 0;
            if responds && skip.needs(&segment) && self.bucket.get(&segment).is_some() {
                skip.confirm(&segment);
            }
        }
        let request = skip.eviction().filter(|r| reason.moves_to(r.end_offset));
        self.replicas[at].skip = request.and_then(|request| {
            Some(PendingSkip {
                request,
                log_start,
                lineage: self.bucket.lineage_at(&log, request.end_offset)?,
            })
        });
        self.replicas[at].skip.is_some()
    }

    /// Commits the eviction, or restarts the log once the follower has seen the commit.
    pub fn continue_skip(&mut self, at: usize, skip: PendingSkip, leader_epoch: LeaderEpoch) {
        let request = skip.request;
        if request.leader_epoch != leader_epoch {
            return;
        }
        let is_committed = |cluster: &Self| {
            let state = cluster.brokers[at % 3].image.eviction(request.partition);
            state.is_some_and(|state| state.covers(&request))
        };
        if is_committed(self) || self.scenario.defect == Some(Defect::SkipWithoutEviction) {
            let disk = &mut self.replicas[at].disk;
            disk.begin_behind_tier(request.end_offset, skip.log_start, skip.lineage);
            // Unlike local retention, a skip permits no disabling to drop a record.
            disk.trimmed_to = 0;
            self.count("skipped", true);
        } else {
            self.submit_extension(CommandExtension::Evict(vec![request]));
            self.hear(at);
            self.replicas[at].skip = is_committed(self).then_some(skip);
        }
    }
}

fn scenario(seed: u64, is_clean: bool) -> Scenario {
    Scenario {
        level: Level::Three,
        skips_uploaded: true,
        ..Scenario::of(seed, is_clean)
    }
}

#[test]
fn a_replica_that_skips_uploaded_segments_loses_no_record() {
    let situations = [("skipped", 100), ("disablings rejected", 500)];
    expect(1, |seed| scenario(seed, true), &situations);
}

#[test]
fn a_replica_that_skips_uploaded_segments_has_its_leaders_history() {
    expect(1, |seed| scenario(seed, false), &[("skipped", 100)]);
}

#[test]
fn a_skip_without_a_committed_eviction_loses_records() {
    let loses = |seed| {
        let scenario = Scenario {
            defect: Some(Defect::SkipWithoutEviction),
            ..scenario(seed, true)
        };
        run(seed, scenario).is_err_and(|error| error.contains("must stay"))
    };
    assert!((0..20_000).any(loses), "not caught in 20 000 seeds");
}
