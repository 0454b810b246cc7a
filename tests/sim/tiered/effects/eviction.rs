//! Disks that fill up while the store is down. Planning, committing and deleting are separate steps,
//! between which anything may happen.

use rand::RngExt;
use strandline_metadata::{CommandExtension, Eviction};
use strandline_tiering::machine::{DiskUse, Outage, StoreWarnings, plan_outage_eviction};

use crate::tiered::cluster::Cluster;
use crate::tiered::{Counts, Level, STEPS, STEPS_BETWEEN_CHECKS, Scenario, add};

/// Whether a replica waits for the commit of its eviction, as the product does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    CommitFirst,
    /// A defect that the simulation must find.
    NeverCommit,
}

/// Only evictions delete local segments, and only a disabling that the controller accepts may drop their records.
fn run_evictions(seed: u64, order: Order) -> Result<Counts, String> {
    let scenario = Scenario {
        level: Level::Three,
        has_outages: true,
        skips_uploaded: true,
        ..Scenario::of(seed, true)
    };
    let mut cluster = Cluster::new(seed, scenario);
    cluster.partitions[0].rules.local_retention_bytes = -1;
    let mut planned = [None; 3];
    for step in 1..=2 * STEPS {
        if step % 80 == 0 {
            cluster.store_is_down = step % 160 == 0;
        }
        cluster.step();
        for (at, planned) in planned.iter_mut().enumerate() {
            if !cluster.brokers[at].up {
                *planned = None;
            } else if cluster.mixing.random_range(0..8) == 0 {
                *planned = match *planned {
                    None => cluster.plan_unconfirmed(at),
                    Some(request) => cluster.continue_eviction(at, request, order),
                };
            }
        }
        if step % STEPS_BETWEEN_CHECKS == 0 {
            let checked = cluster.check();
            checked.map_err(|error| format!("step {step}: {error}"))?;
        }
    }
    let finished = cluster.finish();
    finished.map_err(|error| format!("at the end: {error}"))?;
    Ok(cluster.counts)
}

impl Cluster {
    /// The reports of the three brokers, and whether one of them forbids an eviction.
    fn draw_warnings(&mut self) -> ([Option<StoreWarnings>; 3], bool) {
        let kind = self.mixing.random_range(0..12);
        let mut all = [Some(StoreWarnings::default()); 3];
        let broker = self.mixing.random_range(0..3_usize);
        all[broker] = (kind != 0).then_some(StoreWarnings {
            has_faulty_object: kind == 1,
            has_denied: kind == 2,
            has_other_owner: kind == 3,
        });
        (all, kind <= 3)
    }

    fn plan_unconfirmed(&mut self, at: usize) -> Option<Eviction> {
        let seen = self.observe(at);
        let log = &self.replicas[at].disk;
        let records = log.records.len() as u64;
        let mut disk = DiskUse::default();
        disk.log_bytes = records * log.record_bytes;
        disk.tiered_bytes = disk.log_bytes;
        disk.capacity_bytes =
            (records + 2).saturating_sub(self.mixing.random_range(0..8)) * log.record_bytes;
        disk.percent = 50;
        let outage = Outage {
            is_enabled: true,
            reads_fail: self.store_is_down,
            disk_bytes: 0,
            write_bytes_per_second: 0,
        };
        let missing_bytes = disk.log_bytes.saturating_sub(disk.capacity_bytes);
        let (warnings, is_forbidden) = self.draw_warnings();
        let plan = plan_outage_eviction(disk, outage, &warnings, std::slice::from_ref(&seen));
        self.count("evictions that are prevented", plan.is_err());
        let request = plan.ok()?.remove(&0)?;
        let segments = seen.replica.sealed.iter().map(|sealed| sealed.segment);
        let before_last = segments.filter(|segment| segment.end_offset < request.end_offset);
        if is_forbidden || !self.store_is_down {
            self.violate(format!("{request:?} is planned despite {warnings:?}"));
        } else if before_last.map(|segment| segment.bytes).sum::<u64>() >= missing_bytes {
            self.violate(format!("{request:?} frees more than {disk:?} needs"));
        }
        Some(request)
    }

    /// Returns the request unless the replica is done with it.
    fn continue_eviction(
        &mut self,
        at: usize,
        request: Eviction,
        order: Order,
    ) -> Option<Eviction> {
        let heard = self.brokers[at].image.eviction(request.partition);
        if order == Order::NeverCommit || heard.is_some_and(|state| state.covers(&request)) {
            if self.observe(at).replica.leader_epoch == request.leader_epoch {
                let disk = &mut self.replicas[at].disk;
                disk.delete_below(request.end_offset.min(disk.high_watermark));
                let leads = self.replicas[at].leads.is_some();
                self.count("evictions by leaders", leads);
                self.count("evictions by followers", !leads);
            }
            return None;
        }
        self.submit_extension(CommandExtension::Evict(vec![request]));
        // The commit may seem to have failed.
        (self.mixing.random_range(0..4) > 0).then_some(request)
    }
}

#[test]
fn an_eviction_during_an_outage_loses_nothing() {
    let seeds = crate::seeds() / 3;
    let mut all = Counts::default();
    for seed in 0..seeds {
        let counts = run_evictions(seed, Order::CommitFirst);
        add(
            &mut all,
            counts.unwrap_or_else(|error| panic!("seed {seed}, {error}")),
        );
    }
    println!("{seeds} seeds: {all:?}");
    for situation in [
        "evictions by leaders",
        "evictions by followers",
        "evictions that are prevented",
        "disablings rejected",
    ] {
        assert!(
            all.get(situation) > Some(&(seeds / 20)),
            "{situation}: {all:?}"
        );
    }
}

#[test]
fn an_eviction_during_an_outage_that_is_not_committed_loses_records() {
    let loses = |seed| {
        let error = run_evictions(seed, Order::NeverCommit).err()?;
        error.contains("must stay").then_some((seed, error))
    };
    let caught = (0..2000).find_map(loses);
    println!("{caught:?}");
    assert!(caught.is_some(), "not caught in 2000 seeds");
}
