//! Disks that hang, with the broker's detector and its rules for resigning and returning.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use strandline_metadata::controller::Command;
use strandline_replica::partition::{hung_replica_resigns, may_return};
use strandline_replication::{DiskState, HangDetector};
use strandline_types::{BrokerId, MonotonicMs};

use super::{PARTITION, World};

const TIMEOUT: Duration = Duration::from_millis(40);

/// Only the differences of instants matter, so a seed still decides everything.
fn instant(time: MonotonicMs) -> Instant {
    static ZERO: LazyLock<Instant> = LazyLock::new(Instant::now);
    *ZERO + Duration::from_millis(time.ms_since(MonotonicMs::new(0)) as u64)
}

#[derive(Debug)]
pub struct Disk {
    pub hang: std::ops::Range<MonotonicMs>,
    detector: HangDetector,
    state: DiskState,
}

impl Disk {
    pub fn new(now: MonotonicMs) -> Self {
        Self {
            hang: now..now,
            detector: HangDetector::new(TIMEOUT),
            state: DiskState::Healthy,
        }
    }
}

impl World {
    pub(super) fn monitor_disk(&mut self, at: usize) {
        let disk = &mut self.nodes[at].disk;
        let writing_since = disk
            .hang
            .contains(&self.now)
            .then(|| instant(disk.hang.start));
        disk.state = disk.detector.observe(writing_since, instant(self.now));
        let node = &self.nodes[at];
        let Some(state) = node.image.partition(PARTITION).filter(|_| node.up) else {
            return;
        };
        let id = node.id;
        let epoch = node.broker_epoch;
        let min_isr = node.log.min_insync_replicas;
        let is_healthy =
            |other: BrokerId| self.nodes[other.0 as usize - 1].disk.state == DiskState::Healthy;
        let partitions = vec![PARTITION];
        if node.disk.state == DiskState::Hung
            && hung_replica_resigns(id, state, min_isr, is_healthy)
        {
            let before = self.partition().leader;
            self.submit(Command::ReplicasFull {
                id,
                epoch,
                partitions,
            });
            if self.partition().leader != before {
                assert!(
                    self.partition().leader.is_some(),
                    "a leader has resigned without a successor"
                );
                self.count("resignations");
            }
        } else if state.offline_replicas.contains(&id)
            && may_return(node.disk.state, state, min_isr)
        {
            self.submit(Command::ReplicasUsable {
                id,
                epoch,
                partitions,
            });
        }
    }
}
