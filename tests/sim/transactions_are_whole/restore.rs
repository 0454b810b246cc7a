//! Restore points of the transactions' world. Each log has a broker of its own, which also has a log
//! of a pipeline with `acks=1`: its records are numbered, and each is the cause of the next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use strandline_metadata::{ClusterImage, MetadataRecord, PartitionImage};
use strandline_tiering::restore_point::{Capture, Draft, PauseReport, Run, TailBundleId};
use strandline_types::{BrokerId, TopicId, TopicIdPartition};
use strandline_wire::batch::TransactionResult;
use uuid::Uuid;

use super::world::{PARTITIONS, World};

/// The last one has the coordinator.
const BROKERS: usize = PARTITIONS + 1;
const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(1));

enum Next {
    Pause(usize),
    Resume(usize),
    ReadImage,
    Upload(usize),
    Finish,
}

type Results = Vec<Option<TransactionResult>>;

pub struct RestorePoints {
    random: StdRng,
    /// Each with its high watermark.
    pipeline: [(Vec<usize>, i64); BROKERS],
    paused: [bool; BROKERS],
    next: VecDeque<Next>,
    reports: BTreeMap<BrokerId, PauseReport>,
    draft: Option<Draft>,
    /// The results and the pipeline's records that were acknowledged when the attempt began.
    acknowledged: (Results, usize),
    newest: Option<(Vec<i64>, Results)>,
}

fn id_of(log: usize) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TOPIC_ID,
        partition: log as i32,
    }
}

fn leader_of(log: usize) -> BrokerId {
    BrokerId((log % BROKERS) as i32)
}

impl RestorePoints {
    pub fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(!seed),
            pipeline: Default::default(),
            paused: [false; BROKERS],
            next: VecDeque::new(),
            reports: BTreeMap::new(),
            draft: None,
            acknowledged: (Vec::new(), 0),
            newest: None,
        }
    }

    pub fn step(&mut self, world: &mut World) {
        let (broker, written) = (self.random.random_range(0..BROKERS), self.written());
        let (log, high_watermark) = &mut self.pipeline[broker];
        match self.random.random_range(0..40) {
            0..12 if !self.paused[broker] => log.push(written),
            12..24 => *high_watermark = log.len() as i64,
            // The broker resumes by itself.
            24 => self.set_pause(world, broker, false),
            25.. => self.advance(world),
            _ => {}
        }
    }

    /// Returns whether there was a restore point.
    pub fn restore(mut self, world: &mut World) -> bool {
        (0..BROKERS).for_each(|broker| self.set_pause(world, broker, false));
        self.newest
            .inspect(|(ends, results)| world.restore(ends, results))
            .is_some()
    }

    fn written(&self) -> usize {
        self.pipeline.iter().map(|(log, _)| log.len()).sum()
    }

    fn set_pause(&mut self, world: &mut World, broker: usize, is_paused: bool) {
        self.paused[broker] = is_paused;
        match world.partitions.get_mut(broker) {
            Some(partition) => partition.is_paused = is_paused,
            None => world.home.paused_at = is_paused.then(|| world.home.capture().log_end_offset),
        }
    }

    fn capture(&self, world: &World, log: usize) -> Capture {
        match log {
            ..PARTITIONS => world.partitions[log].capture(),
            PARTITIONS => world.home.capture(),
            _ => {
                let (records, committed) = &self.pipeline[log - BROKERS];
                Capture {
                    last_stable_offset: *committed,
                    high_watermark: *committed,
                    log_end_offset: records.len() as i64,
                    ..Capture::default()
                }
            }
        }
    }

    fn advance(&mut self, world: &mut World) {
        match self.next.pop_front() {
            None => {
                self.acknowledged = (world.results(), self.written());
                let mut brokers: Vec<_> = (0..BROKERS).collect();
                for round in [Next::Pause, Next::Resume] {
                    brokers.shuffle(&mut self.random);
                    self.next.extend(brokers.iter().copied().map(round));
                }
                self.next.push_back(Next::ReadImage);
                self.next
                    .extend((0..2 * BROKERS).map(Next::Upload).chain([Next::Finish]));
            }
            Some(Next::Pause(broker)) => {
                self.set_pause(world, broker, true);
                let captures = [broker, broker + BROKERS]
                    .map(|log| (id_of(log), self.capture(world, log)))
                    .into();
                self.reports.insert(
                    leader_of(broker),
                    PauseReport {
                        was_paused: false,
                        captures,
                    },
                );
            }
            Some(Next::Resume(broker)) => {
                self.reports.get_mut(&leader_of(broker)).unwrap().was_paused = self.paused[broker];
                self.set_pause(world, broker, false);
            }
            Some(Next::ReadImage) => {
                let mut image = ClusterImage::default();
                image.apply(MetadataRecord::Topic {
                    id: TOPIC_ID,
                    name: "t".into(),
                });
                for log in 0..2 * BROKERS {
                    let state = PartitionImage {
                        leader: Some(leader_of(log)),
                        leader_epoch: self.capture(world, log).leader_epoch,
                        ..PartitionImage::default()
                    };
                    image.apply(MetadataRecord::Partition {
                        topic_id: TOPIC_ID,
                        partition: log as i32,
                        state,
                    });
                }
                let draft = self.draft.insert(Draft::new(
                    &image,
                    Arc::new(image.clone()),
                    &self.reports,
                    None,
                ));
                if !draft.has_all_leaders() {
                    self.next.clear();
                }
            }
            Some(Next::Upload(log)) => self.upload(world, log),
            Some(Next::Finish) => self.finish(),
        }
    }

    fn upload(&mut self, world: &World, log: usize) {
        let (now, then) = (
            self.capture(world, log),
            &self.reports[&leader_of(log)].captures[&id_of(log)],
        );
        if then.high_watermark < then.log_end_offset && now.leader_epoch != then.leader_epoch {
            return;
        }
        if now.high_watermark < then.log_end_offset {
            return self.next.push_front(Next::Upload(log));
        }
        let draft = self.draft.as_mut().unwrap();
        let mut tail = draft.uploads[&leader_of(log)][&id_of(log)].clone();
        tail.runs.push(Run {
            base_offset: 0,
            end_offset: tail.end_offset,
            bundle: TailBundleId {
                point: 0,
                random: 0,
            },
            position: 0,
            length: 0,
            crc32c: 0,
        });
        draft.add([(id_of(log), tail)].into(), BTreeMap::new());
    }

    fn finish(&mut self) {
        let (point, _) = self.draft.take().unwrap().finish(0, 0);
        if point.key.is_complete {
            let ends: Vec<_> = point.tails.values().map(|tail| tail.end_offset).collect();
            let logs = self.pipeline.iter().zip(&ends[BROKERS..]);
            let kept: BTreeSet<_> = logs
                .flat_map(|((log, _), end)| &log[..*end as usize])
                .copied()
                .collect();
            assert!(
                kept.iter().copied().eq(0..kept.len()),
                "a record of the pipeline lacks its cause: {kept:?}"
            );
            assert!(
                kept.len() >= self.acknowledged.1,
                "the restore point lacks acknowledged records"
            );
            self.newest = Some((ends, self.acknowledged.0.clone()));
        }
    }
}
