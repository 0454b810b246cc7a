//! Appends and fetches, as events of each replica's state machine.

use rand::RngExt;
use strandline_log::LeaderEpochs;
use strandline_metadata::controller::Answer;
use strandline_replica::partition::leadership_of;
use strandline_replication::fetch::{FetchTarget, Restart, Truncation};
use strandline_replication::machine::{Effect, Event, FollowerFetch, LeaderOffsets};
use strandline_types::{LeaderEpoch, MonotonicMs};

use super::bucket::Found;
use super::cluster::{Cluster, broker_id};
use super::{Kind, Record};
use crate::replica::{ReplicatedLog, alter_partition, step};

impl Cluster {
    pub fn produce(&mut self, at: usize) {
        let Some(at) = self.leader(at) else { return };
        self.tell_leader(at, Event::Changed);
        let epoch = self.state(at).map_or(0, |state| state.leader_epoch.0);
        for _ in 0..self.random.random_range(1..4) {
            let offset = self.replicas[at].disk.end();
            let held = self.image.remote_log(self.id(at));
            if held.is_some_and(|log| log.segment_for(offset).is_some()) {
                self.violate(format!("offset {offset} was given out twice"));
            }
            let previous = self.read(at, offset - 1).record();
            let open_since = match previous.and_then(|record| record.open_since) {
                Some(first) => (self.random.random_range(0..3) > 0).then_some(first),
                None => (self.random.random_range(0..8) == 0).then_some(offset),
            };
            let kind = match (open_since, previous.and_then(|record| record.open_since)) {
                (Some(_), _) => Kind::InTransaction,
                (None, Some(_)) => Kind::Marker,
                _ if self.mixing.random_range(0..6) == 0 => Kind::Tombstone,
                _ => Kind::Value,
            };
            let rare_key = self.mixing.random_range(-300..250).max(0) as u8;
            self.last_record += 1;
            let record = Record {
                id: self.last_record,
                epoch,
                previous: previous.map_or(0, |record| record.id),
                open_since,
                kind,
                key: self.random.random_range(0..4) + rare_key,
                is_removed: false,
            };
            self.replicas[at].disk.append(record, self.now);
        }
        self.count("appends in an outage", self.store_is_down);
        if self.flushes {
            self.replicas[at].disk.flush();
        }
        if self.random.random_range(0..3) > 0 {
            self.replicas[at].disk.roll();
        }
        self.tell_leader(at, Event::Changed);
    }

    /// An offset as a replica serves it.
    pub fn read(&self, at: usize, offset: i64) -> Found {
        let disk = &self.replicas[at].disk;
        match disk.get(offset) {
            Some(record) => Found::Record(record),
            None => self
                .bucket
                .read(self.heard_log(at), disk.epochs.entries(), offset),
        }
    }

    fn handle(&mut self, at: usize, event: Event<()>) {
        let replica = &mut self.replicas[at];
        // No follower lags here, so the time does not matter.
        for effect in step(
            &mut replica.replication,
            &mut replica.disk,
            event,
            MonotonicMs::new(0),
        ) {
            let Effect::AlterPartition(request) = effect else {
                panic!("{effect:?}")
            };
            replica.alter_partition = Some(request);
        }
    }

    /// Gives the leader's state machine the newest metadata, and then an event.
    fn tell_leader(&mut self, at: usize, event: Event<()>) {
        let (Some(at), Some(state)) = (self.leader(at), self.state(at)) else {
            return;
        };
        self.handle(at, Event::Lead(leadership_of(&self.image, state)));
        self.handle(at, event);
        self.note_acknowledged(at);
    }

    /// A follower asks its leader once.
    pub fn fetch(&mut self, at: usize) {
        let Some(leader) = self.leader(at).filter(|leader| *leader != at) else {
            return;
        };
        let epoch = self.replicas[leader].leads;
        let follower = &self.brokers[at % 3];
        let heard = follower.image.partition(self.id(at));
        if !follower.up || heard.map(|state| state.leader_epoch) != epoch {
            return;
        }
        let leader_epoch = epoch.unwrap();
        self.handle(at, Event::Follow(leader_epoch));
        if let Some(skip) = self.replicas[at].skip.take() {
            return self.continue_skip(at, skip, leader_epoch);
        }
        if self.probes(at, leader_epoch)
            && let Some(position) = self.replicas[at].disk.position(leader_epoch)
        {
            let target = self.replicas[leader].disk.target_of(position.probe());
            assert_eq!(target, FetchTarget::OutOfRange);
            if self.plan_skip(at, leader, Restart::Empty(position.offset)) {
                return;
            }
        }
        let mine = &self.replicas[at].disk;
        let theirs = &self.replicas[leader].disk;
        let Some(position) = mine.position(leader_epoch) else {
            return;
        };
        let state = self.brokers[at % 3].image.partition(self.id(at)).unwrap();
        let target = theirs.target_of(position);
        match mine.truncation_for(broker_id(at), state, target, theirs.range()) {
            None => self.copy_records(at, leader, leader_epoch),
            Some(Truncation::To(offset)) => self.replicas[at].disk.truncate(offset),
            Some(Truncation::Fully) => self.begin_behind(at, leader),
        }
    }

    /// The follower appends a response, and its next fetch reaches the leader.
    fn copy_records(&mut self, at: usize, leader: usize, leader_epoch: LeaderEpoch) {
        let theirs = &self.replicas[leader].disk;
        let end = self.replicas[at].disk.end();
        let count = self.random.random_range(1..12);
        let records: Vec<_> = (end..end + count).map_while(|o| theirs.get(o)).collect();
        let offsets = LeaderOffsets {
            high_watermark: theirs.high_watermark,
            log_start_offset: theirs.log_start,
        };
        let disk = &mut self.replicas[at].disk;
        for record in records {
            disk.append(record, self.now);
        }
        if self.random.random_range(0..2) == 0 {
            disk.roll();
        }
        if self.flushes {
            disk.flush();
        }
        self.handle(at, Event::LeaderResponded(offsets));
        let disk = &self.replicas[at].disk;
        let fetch = FollowerFetch {
            follower: broker_id(at),
            broker_epoch: self.epoch_of(broker_id(at)),
            leader_epoch,
            fetch_offset: disk.end(),
            log_start_offset: disk.log_start,
        };
        self.tell_leader(at, Event::FollowerFetched(fetch));
    }

    fn begin_behind(&mut self, at: usize, leader: usize) {
        if self.plan_skip(at, leader, Restart::Mismatch) {
            return;
        }
        let (start, log_start) = {
            let disk = &self.replicas[leader].disk;
            (disk.local_start(), disk.log_start)
        };
        let log = self.heard_log(at).cloned();
        let lineage = if start > log_start {
            log.and_then(|log| self.bucket.lineage_at(&log, start))
        } else {
            self.partitions[at / 3].history.restarts.insert(start);
            Some(LeaderEpochs::default())
        };
        if let Some(lineage) = lineage {
            let disk = &mut self.replicas[at].disk;
            disk.begin_behind_tier(start, log_start, lineage);
        }
    }

    /// The controller gets the leader's AlterPartition request.
    pub fn rejoin(&mut self, at: usize) {
        let Some(at) = self.leader(at) else { return };
        self.tell_leader(
            at,
            Event::CheckIsr {
                max_lag_ms: i64::MAX,
            },
        );
        let Some(request) = self.replicas[at].alter_partition.take() else {
            return;
        };
        let partition_epoch = request.partition_epoch;
        let broker = broker_id(at);
        let response = self.submit(alter_partition(
            broker,
            self.epoch_of(broker),
            self.id(at),
            request,
        ));
        self.hear(at);
        let event = match response {
            Ok(Answer::Results(results)) if results[0].is_ok() => Event::Changed,
            _ => Event::AlterPartitionRejected(partition_epoch),
        };
        self.tell_leader(at, event);
    }
}
