//! Restore points: taken step by step between all other events, expired, and claimed by a restore.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IteratorRandom;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::{ClusterImage, decode_image, encode_image};
use strandline_tiering::lineage::LocalLog;
use strandline_tiering::machine::{Takeover, take_over};
use strandline_tiering::reconciliation::Election;
use strandline_tiering::restore_point::{
    Capture, Draft, ExpiryStep, MetadataBase, PauseReport, RestorePoint, Run, Tail, TailBundleId,
    expired_points, expiry_steps, unneeded_tail_bundles, without_secrets,
};

use super::Record;
use super::cluster::{Cluster, Partition, broker_id, siblings};
use super::disk::Disk;

/// The id of the record at each offset.
type Served = BTreeMap<i64, u64>;

/// A leader's log at its pause.
struct Captured {
    at: usize,
    capture: Capture,
    disk: Disk,
    served: Served,
}

enum Attempt {
    Started,
    Paused(Vec<Captured>),
    Drafted(Vec<Captured>, Draft),
    Written(RecoveryCommand),
}

#[derive(Clone)]
pub struct Stored {
    pub point: RestorePoint,
    base: MetadataBase,
    pub image: ClusterImage,
    /// By the index of the partition, without the unavailable ones.
    pub served: BTreeMap<usize, Served>,
    /// With the oracle's knowledge at the upload.
    pub partitions: Vec<Partition>,
}

#[derive(Default)]
pub struct Points {
    attempt: Option<Attempt>,
    expiry: VecDeque<ExpiryStep>,
    pub objects: BTreeMap<u64, Stored>,
    bundles: BTreeMap<TailBundleId, Vec<Record>>,
    bases: BTreeMap<TailBundleId, Bytes>,
    /// A restore has taken the prefix, and has then read this restore point.
    restored: Option<Stored>,
    /// No object was deleted, and no restore point added, since the last check.
    pub is_checked: bool,
}

impl Points {
    pub fn tail_record(&self, tail: &Tail, offset: i64) -> Option<Record> {
        let mut runs = tail.runs.iter();
        let run = runs.find(|run| (run.base_offset..run.end_offset).contains(&offset))?;
        let position = run.position as usize + (offset - run.base_offset) as usize;
        Some(self.bundles.get(&run.bundle)?[position])
    }
}

impl Cluster {
    pub fn step_points(&mut self) {
        match self.random.random_range(0..1800) {
            0..120 => self.points.attempt = self.advance_attempt(),
            120..220 => self.advance_expiry(),
            // The broker that takes restore points crashes.
            220..224 => (self.points.attempt, self.points.expiry) = (None, VecDeque::new()),
            224..232 => self.step_clones(),
            244 if self.points.restored.is_none() => {
                let points = self.points.objects.values();
                self.points.restored = points.choose(&mut self.random).cloned();
            }
            _ => {}
        }
    }

    fn advance_attempt(&mut self) -> Option<Attempt> {
        let id = self.image.recovery().state.last_id;
        Some(match self.points.attempt.take() {
            None => {
                let id = self.image.newest_upload() + 1;
                let time_ms = self.now;
                self.submit(RecoveryCommand::StartPoint { id, time_ms })
                    .unwrap();
                Attempt::Started
            }
            Some(Attempt::Started) => Attempt::Paused(
                self.live()
                    .into_iter()
                    .filter_map(|at| self.pause(at))
                    .collect(),
            ),
            Some(Attempt::Paused(captured)) => {
                let mut reports = BTreeMap::<_, PauseReport>::new();
                for Captured { at, capture, .. } in &captured {
                    let report = reports.entry(broker_id(*at)).or_default();
                    report.was_paused = true;
                    report.captures.insert(self.id(*at), capture.clone());
                }
                let previous = self.image.recovery().newest_finished();
                let previous = previous.map(|entry| &self.points.objects[&entry.id].point);
                let draft = Draft::new(&self.image, self.image.clone(), &reports, previous);
                Attempt::Drafted(captured, draft)
            }
            Some(Attempt::Drafted(captured, mut draft)) => {
                let served = captured
                    .into_iter()
                    .filter_map(|log| Some((log.at / 3, self.upload_tail(id, log, &mut draft)?)));
                let served = served.collect();
                let time_ms = self.image.recovery().point(id)?.time_ms;
                let (point, base) = self.finish_point(draft, id, time_ms);
                self.count("restore points", point.key.is_complete);
                let image = decode_image(&point.image).unwrap();
                let finish = RecoveryCommand::FinishPoint {
                    id,
                    newest_upload: image.newest_upload(),
                    error: (!point.key.is_complete).then(String::new),
                };
                let partitions = self.partitions.clone();
                self.points.objects.insert(
                    id,
                    Stored {
                        point,
                        base,
                        image,
                        served,
                        partitions,
                    },
                );
                self.points.is_checked = false;
                Attempt::Written(finish)
            }
            Some(Attempt::Written(finish)) => {
                self.submit(finish).unwrap();
                return None;
            }
        })
    }

    /// The restore point as a reader gets it, and its base.
    fn finish_point(
        &mut self,
        draft: Draft,
        id: u64,
        time_ms: i64,
    ) -> (RestorePoint, MetadataBase) {
        let previous = self.image.recovery().newest_finished();
        let previous = previous.map(|entry| self.points.objects[&entry.id].base.clone());
        let mut base = previous.unwrap_or_default();
        let mut copies = 0..;
        let new_id = || TailBundleId::settled(id, copies.next().unwrap());
        let objects = base.advance(&draft.image, id % 4 * 1000, new_id);
        self.count("bases", !objects.is_empty());
        self.points.bases.extend(objects);
        let (expected, _) = without_secrets(&draft.image);
        let (mut point, _) = draft.finish_on(&base, id, time_ms);
        let parts = point
            .base()
            .into_iter()
            .map(|part| self.points.bases[&part.copies[0]].clone());
        let parts: Vec<_> = parts.collect();
        assert_eq!(decode_image(&point.image).is_ok(), parts.is_empty());
        point.join_base(&parts);
        assert!(
            decode_image(&point.image).unwrap() == expected,
            "the base changes the metadata"
        );
        (point, base)
    }

    /// Any broker that believes that it leads may respond.
    fn pause(&mut self, at: usize) -> Option<Captured> {
        let at = siblings(at)
            .filter(|at| self.replicas[*at].leads.is_some())
            .choose(&mut self.random)?;
        let disk = self.replicas[at].disk.clone();
        let capture = Capture {
            leader_epoch: self.replicas[at].leads?,
            log_start_offset: disk.log_start,
            local_start_offset: disk.local_start(),
            last_stable_offset: disk.last_stable_offset(),
            high_watermark: disk.high_watermark,
            log_end_offset: disk.end(),
            epochs: disk.epochs.entries().to_vec(),
            open_producers: Vec::new(),
        };
        let served = (disk.log_start..disk.end())
            .filter_map(|offset| Some((offset, self.read(at, offset).record()?.id)))
            .collect();
        Some(Captured {
            at,
            capture,
            disk,
            served,
        })
    }

    fn upload_tail(&mut self, point: u64, captured: Captured, draft: &mut Draft) -> Option<Served> {
        let partition = self.id(captured.at);
        // The last tail of a topic that was deleted during the pause does not come from this capture.
        draft.image.partition(partition)?;
        let replica = &self.replicas[captured.at];
        let mut tail = draft
            .uploads
            .get_mut(&broker_id(captured.at))?
            .remove(&partition)?;
        if replica.leads != Some(captured.capture.leader_epoch)
            || replica.disk.high_watermark < tail.end_offset
        {
            return None;
        }
        // Any run may be chosen for a rewrite.
        tail.runs.retain(|_| self.random.random_range(0..8) > 0);
        let random = captured.at as u64 % 3;
        let bundle = TailBundleId { point, random };
        let records = self.points.bundles.entry(bundle).or_default();
        for offsets in tail.missing() {
            tail.runs.push(Run {
                base_offset: offsets.start,
                end_offset: offsets.end,
                bundle,
                position: records.len() as u64,
                length: 1,
                crc32c: 0,
            });
            records.extend(offsets.map(|offset| captured.disk.get(offset).unwrap()));
        }
        tail.runs.sort_by_key(|run| run.base_offset);
        draft.add([(partition, tail)].into(), [(bundle, 1)].into());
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
                self.submit(RecoveryCommand::ExpirePoints(expired)).unwrap();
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
                self.submit(RecoveryCommand::ForgetPoints(ids)).unwrap();
                let named = self
                    .points
                    .objects
                    .iter()
                    .map(|(id, stored)| (*id, Some(stored.point.bundles.keys().copied().collect())))
                    .collect();
                let unneeded = unneeded_tail_bundles(
                    self.image.recovery(),
                    &named,
                    self.points
                        .bundles
                        .keys()
                        .chain(self.points.bases.keys())
                        .copied()
                        .collect(),
                );
                self.points
                    .bundles
                    .retain(|bundle, _| !unneeded.contains(bundle));
                self.points
                    .bases
                    .retain(|bundle, _| !unneeded.contains(bundle));
                self.points.is_checked = false;
            }
        }
    }

    pub fn check_points(&mut self) -> Result<(), String> {
        if std::mem::replace(&mut self.points.is_checked, true) {
            return Ok(());
        }
        for stored in self.points.objects.values().chain(&self.points.restored) {
            for number in 0..stored.partitions.len() {
                let id = stored.point.key.id;
                let checked = self.check_point(stored, number);
                checked
                    .map_err(|error| format!("restore point {id}, partition {number}: {error}"))?;
            }
        }
        Ok(())
    }

    fn check_point(&self, stored: &Stored, number: usize) -> Result<(), String> {
        let partition = stored.partitions[number].id;
        let remote = stored
            .image
            .remote_state(partition)
            .cloned()
            .unwrap_or_default();
        let served = stored.served.get(&number);
        let tail = stored.point.tails.get(&partition);
        let Some(tail) = tail.filter(|_| stored.image.pending_tail(partition).is_none()) else {
            return Ok(());
        };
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
            stored.image.is_tiered(partition.topic_id),
            Election::default(),
            |_| Ok::<_, String>(None),
        )? {
            Takeover::Lead { log_start_offset } => log_start_offset,
            Takeover::AdvanceLogStart(offset) if offset <= released => offset,
            Takeover::AdvanceLogStart(_) | Takeover::RepairEpochs(_)
                if served.is_none_or(Served::is_empty) =>
            {
                return Ok(());
            }
            other => {
                return Err(format!(
                    "the restored leader decides {other:?} for {tail:?}"
                ));
            }
        };
        for (offset, id) in served.iter().flat_map(|served| served.range(start..)) {
            let found = if *offset < tail.start_offset {
                self.bucket
                    .read(Some(&remote), &tail.epochs, *offset)
                    .record()
            } else {
                self.points.tail_record(tail, *offset)
            };
            let found = found.map(|record| record.id);
            if found != Some(*id) {
                return Err(format!("offset {offset} has {found:?} instead of {id}"));
            }
        }
        Ok(())
    }

    /// Expires all restore points, after which nothing may be left of them.
    pub fn end_points(&mut self) -> Result<(), String> {
        if decode_image(&encode_image(&self.image)).unwrap() != *self.image {
            return Err("a snapshot changes the metadata".into());
        }
        self.points.restored = None;
        self.submit(RecoveryCommand::FailPoint(String::new()))?;
        let all = self.image.recovery().points().map(|point| point.id);
        self.submit(RecoveryCommand::ExpirePoints(all.collect()))?;
        (0..10).for_each(|_| self.advance_expiry());
        if !self.points.objects.is_empty()
            || !self.points.bundles.is_empty()
            || !self.points.bases.is_empty()
        {
            return Err("restore points or bundles are left".into());
        }
        Ok(())
    }
}
