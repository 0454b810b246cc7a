//! Restore points of the partition: taken step by step between all other events, expired, and claimed by a restore.

use std::collections::{BTreeMap, VecDeque};

use rand::RngExt;
use rand::seq::IteratorRandom;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::{ClusterImage, decode_image, encode_image};
use strandline_tiering::lineage::LocalLog;
use strandline_tiering::machine::{Takeover, take_over};
use strandline_tiering::reconciliation::Election;
use strandline_tiering::restore_point::{
    BundleId, Capture, Draft, ExpiryStep, PauseReport, RestorePoint, Run, expired_points,
    expiry_steps, unneeded_bundles,
};
use strandline_types::TopicId;

use super::bucket::Found;
use super::cluster::{Cluster, PARTITION};
use super::disk::Disk;

/// The id of the record at each offset.
pub type Served = BTreeMap<i64, u64>;

/// A leader's log at its pause.
struct Captured {
    at: usize,
    capture: Capture,
    disk: Disk,
    served: Served,
}

enum Attempt {
    Started,
    Paused(Option<Captured>),
    Drafted(Option<Captured>, Draft),
    Written(RecoveryCommand),
}

#[derive(Clone)]
pub struct Stored {
    pub point: RestorePoint,
    pub image: ClusterImage,
    pub served: Served,
}

#[derive(Default)]
pub struct Points {
    attempt: Option<Attempt>,
    expiry: VecDeque<ExpiryStep>,
    pub objects: BTreeMap<u64, Stored>,
    bundles: BTreeMap<BundleId, Vec<u64>>,
    /// A restore has taken the prefix, and has then read this restore point.
    restored: Option<Stored>,
    pub clones: BTreeMap<TopicId, Stored>,
}

impl Cluster {
    pub fn step_points(&mut self) {
        match self.random.random_range(0..600) {
            0..120 => self.points.attempt = self.advance_attempt(),
            120..220 => self.advance_expiry(),
            // The broker that takes restore points crashes.
            220..224 => (self.points.attempt, self.points.expiry) = (None, VecDeque::new()),
            224..244 => self.step_clones(),
            244 if self.points.restored.is_none() => {
                self.points.restored = self
                    .points
                    .objects
                    .values()
                    .choose(&mut self.random)
                    .cloned();
            }
            _ => {}
        }
    }

    fn advance_attempt(&mut self) -> Option<Attempt> {
        let id = self.image.recovery().state.last_id;
        Some(match self.points.attempt.take() {
            None => {
                self.submit(
                    RecoveryCommand::StartPoint {
                        id: self.image.newest_upload() + 1,
                        time_ms: self.now,
                    }
                    .into(),
                )
                .unwrap();
                Attempt::Started
            }
            Some(Attempt::Started) => Attempt::Paused(self.pause()),
            Some(Attempt::Paused(captured)) => {
                let reports = captured
                    .iter()
                    .map(|c| {
                        (
                            self.nodes[c.at].id,
                            PauseReport {
                                was_paused: true,
                                captures: [(PARTITION, c.capture.clone())].into(),
                            },
                        )
                    })
                    .collect();
                let previous = self
                    .image
                    .recovery()
                    .newest_finished()
                    .map(|entry| &self.points.objects[&entry.id].point);
                Attempt::Drafted(
                    captured,
                    Draft::new(&self.image, self.image.clone(), &reports, previous),
                )
            }
            Some(Attempt::Drafted(captured, mut draft)) => {
                let served =
                    captured.and_then(|captured| self.upload_tail(id, captured, &mut draft));
                self.counts.restore_points += u64::from(served.is_some());
                let time_ms = self.image.recovery().point(id)?.time_ms;
                let (point, _) = draft.finish(id, time_ms);
                let image = decode_image(&point.image).unwrap();
                let finish = RecoveryCommand::FinishPoint {
                    id,
                    newest_upload: image.newest_upload(),
                    error: served.is_none().then(String::new),
                };
                self.points.objects.insert(
                    id,
                    Stored {
                        point,
                        image,
                        served: served.unwrap_or_default(),
                    },
                );
                Attempt::Written(finish)
            }
            Some(Attempt::Written(finish)) => {
                self.submit(finish.into()).unwrap();
                return None;
            }
        })
    }

    /// Any broker that believes that it leads may respond.
    fn pause(&mut self) -> Option<Captured> {
        let at = (0..self.nodes.len())
            .filter(|at| self.nodes[*at].process.leads.is_some())
            .choose(&mut self.random)?;
        let disk = self.nodes[at].disk.clone();
        let capture = Capture {
            leader_epoch: self.nodes[at].process.leads?,
            log_start_offset: disk.log_start,
            local_start_offset: disk.local_start(),
            last_stable_offset: disk.last_stable_offset(),
            high_watermark: disk.high_watermark,
            log_end_offset: disk.end(),
            epochs: disk.epochs.entries().to_vec(),
            open_producers: Vec::new(),
        };
        let served = (disk.log_start..disk.end())
            .filter_map(|offset| Some((offset, id_of(self.read(at, offset))?)))
            .collect();
        Some(Captured {
            at,
            capture,
            disk,
            served,
        })
    }

    fn upload_tail(&mut self, point: u64, captured: Captured, draft: &mut Draft) -> Option<Served> {
        let node = &self.nodes[captured.at];
        let mut tail = draft.uploads.remove(&node.id)?.remove(&PARTITION)?;
        if node.process.leads != Some(captured.capture.leader_epoch)
            || node.disk.high_watermark < tail.end_offset
        {
            return None;
        }
        // Any run may be chosen for a rewrite.
        tail.runs.retain(|_| self.random.random_range(0..8) > 0);
        let (bundle, mut records) = (BundleId { point, random: 0 }, Vec::new());
        for offsets in tail.missing() {
            tail.runs.push(Run {
                base_offset: offsets.start,
                end_offset: offsets.end,
                bundle,
                position: records.len() as u64,
                length: 1,
                crc32c: 0,
            });
            records.extend(offsets.map(|offset| captured.disk.get(offset).unwrap().id));
        }
        tail.runs.sort_by_key(|run| run.base_offset);
        draft.add([(PARTITION, tail)].into(), [(bundle, 1)].into());
        self.points.bundles.insert(bundle, records);
        Some(captured.served)
    }

    fn advance_expiry(&mut self) {
        match self.points.expiry.pop_front() {
            None => {
                let expired = expired_points(
                    self.image.recovery(),
                    Some(1000),
                    self.random.random_range(0..200_000),
                    self.now,
                );
                self.submit(RecoveryCommand::ExpirePoints(expired).into())
                    .unwrap();
                self.points.expiry = expiry_steps(self.image.recovery()).into();
            }
            Some(ExpiryStep::VerifyOwner) if self.points.restored.is_some() => {
                self.points.expiry.clear();
            }
            Some(ExpiryStep::VerifyOwner) => {}
            Some(ExpiryStep::DeleteObjects(keys)) => self
                .points
                .objects
                .retain(|_, stored| !keys.contains(&stored.point.key)),
            Some(ExpiryStep::Forget(ids)) => {
                self.submit(RecoveryCommand::ForgetPoints(ids).into())
                    .unwrap();
                let named = self
                    .points
                    .objects
                    .iter()
                    .map(|(id, stored)| (*id, Some(stored.point.bundles.keys().copied().collect())))
                    .collect();
                let unneeded = unneeded_bundles(
                    self.image.recovery(),
                    &named,
                    self.points.bundles.keys().copied().collect(),
                );
                self.points
                    .bundles
                    .retain(|bundle, _| !unneeded.contains(bundle));
            }
        }
    }

    pub fn check_points(&self) -> Result<(), String> {
        for stored in self.points.objects.values().chain(&self.points.restored) {
            self.check_point(stored)
                .map_err(|error| format!("restore point {}: {error}", stored.point.key.id))?;
        }
        self.check_clones()
    }

    fn check_point(
        &self,
        Stored {
            point,
            image,
            served,
        }: &Stored,
    ) -> Result<(), String> {
        let (tail, remote) = (
            &point.tails[&PARTITION],
            image.remote_state(PARTITION).cloned().unwrap_or_default(),
        );
        let local = LocalLog {
            lineage: &tail.epochs,
            log_start_offset: tail.log_start_offset,
            local_start_offset: tail.start_offset,
            end_offset: tail.end_offset,
        };
        let released = remote.tiering().unwrap_or_default().released_end_offset;
        let start = match take_over(
            &remote,
            &local,
            image.is_tiered(PARTITION.topic_id),
            Election::default(),
            |_| Ok::<_, String>(None),
        )? {
            Takeover::Lead { log_start_offset } => log_start_offset,
            Takeover::AdvanceLogStart(offset) if offset <= released => offset,
            Takeover::AdvanceLogStart(_) | Takeover::RepairEpochs(_) if served.is_empty() => {
                return Ok(());
            }
            other => {
                return Err(format!(
                    "the restored leader decides {other:?} for {tail:?}"
                ));
            }
        };
        for (offset, id) in served.range(start..) {
            let run = tail.runs.iter().find(|run| {
                (run.base_offset.max(tail.start_offset)..run.end_offset).contains(offset)
            });
            let found = match run {
                Some(run) => self.points.bundles.get(&run.bundle).map(|bundle| {
                    bundle[run.position as usize + (offset - run.base_offset) as usize]
                }),
                None => id_of(self.bucket.read(Some(&remote), &tail.epochs, *offset)),
            };
            if found != Some(*id) {
                return Err(format!("offset {offset} has {found:?} instead of {id}"));
            }
        }
        Ok(())
    }

    /// Expires all restore points and then deletes the clones, after which nothing may be left of them.
    pub fn end_points(&mut self) -> Result<(), String> {
        self.check_points()?;
        if decode_image(&encode_image(&self.image)).unwrap() != *self.image {
            return Err("a snapshot changes the metadata".into());
        }
        self.points.restored = None;
        self.submit(RecoveryCommand::FailPoint(String::new()).into())?;
        self.submit(
            RecoveryCommand::ExpirePoints(
                self.image
                    .recovery()
                    .points()
                    .map(|point| point.id)
                    .collect(),
            )
            .into(),
        )?;
        (0..10).for_each(|_| self.advance_expiry());
        if !self.points.objects.is_empty() || !self.points.bundles.is_empty() {
            return Err("restore points or bundles are left".into());
        }
        self.end_clones()
    }
}

pub fn id_of(found: Found) -> Option<u64> {
    match found {
        Found::Record(record) => Some(record.id),
        Found::Gap | Found::Nothing => None,
    }
}
