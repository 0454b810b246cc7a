//! Executes the effects of the state machine, the takeover and the garbage collector on the simulated disks and bucket.

use std::collections::HashSet;
use std::convert::Infallible;

use rand::RngExt;
use strandline_log::LeaderEpochs;
use strandline_metadata::controller::{Command, RemoteLogCut, TierAction, tier_command};
use strandline_tiering::collector::{Garbage, LINGER_MS};
use strandline_tiering::lineage::first_held_offset;
use strandline_tiering::machine::{
    Action, Effect, Event, LocalReplica, LogChange, Observation, Outcome, Role, Takeover, Task,
    take_over,
};
use strandline_tiering::planner::CleaningProgress;
use strandline_tiering::reconciliation::Election;
use strandline_types::{
    Contents, EpochStart, Extent, LeaderEpoch, MonotonicMs, ObjectKey, ObjectKind,
    RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState,
};
use uuid::Uuid;

use super::Defect;
use super::bucket::Object;
use super::cluster::{Cluster, PARTITION};

/// An action that has not run, or whose result has not reached the machine.
#[derive(Debug)]
pub enum Pending {
    Action(Task, Action, i64),
    Result(Event),
}

/// A request that arrives after its sender has given up.
pub enum Late {
    Commit(Box<Command>),
    /// With the time at which the upload began.
    Put(RemoteLogSegmentId, Object, i64),
}

impl Cluster {
    fn replica_epoch(&self, at: usize) -> LeaderEpoch {
        let node = &self.nodes[at];
        let heard = node
            .image
            .partition(PARTITION)
            .map(|state| state.leader_epoch);
        node.process.leads.or(heard).unwrap_or(LeaderEpoch(-1))
    }

    fn observe(&self, at: usize) -> Observation {
        let (node, disk) = (&self.nodes[at], &self.nodes[at].disk);
        let named = node
            .image
            .partition(PARTITION)
            .and_then(|state| state.leader);
        Observation {
            image: node.image.clone(),
            partition: PARTITION,
            broker_id: node.id,
            replica: LocalReplica {
                role: match node.process.leads {
                    Some(_) => Role::Leader,
                    None if named == Some(node.id) => Role::TakingOver,
                    None => Role::Follower,
                },
                leader_epoch: self.replica_epoch(at),
                lineage: disk.epochs.entries().to_vec(),
                log_start_offset: disk.log_start,
                local_start_offset: disk.local_start(),
                high_watermark: disk.high_watermark,
                stable_offset: disk.last_stable_offset(),
                end_offset: disk.end(),
                sealed: disk.sealed(),
                active_base_offset: disk.bases[disk.bases.len() - 1],
                active_bytes: disk.active_bytes(),
            },
            rules: self.rules,
            owns_prefix: true,
            store_id: None,
            is_being_rewritten: false,
            bundling: None,
            is_being_cleaned: node.process.is_cleaning,
            cleaning: self.scenario.is_compacted.then_some(CleaningProgress {
                cleaned_offset: disk.cleaned_offset,
                disk_is_nearly_full: false,
            }),
            lost_pages: HashSet::new(),
        }
    }

    pub fn deliver(&mut self, at: usize, event: Event) {
        if !self.nodes[at].up {
            return;
        }
        let seen = self.observe(at);
        self.note_retention(at);
        for effect in self.nodes[at]
            .process
            .machine
            .handle(event, &seen, self.now)
        {
            match effect {
                Effect::Run(task, action) => {
                    let pending = Pending::Action(task, action, self.now);
                    self.nodes[at].process.pending.push(pending);
                }
                Effect::SegmentCopied => self.counts.copies += 1,
                Effect::Ended(..) | Effect::PageRebuilt(_) => {}
            }
        }
    }

    /// Runs one of a node's actions, in any order, or hands over a result.
    pub fn work(&mut self, at: usize) {
        let pending = &mut self.nodes[at].process.pending;
        if pending.is_empty() {
            return;
        }
        let chosen = pending.swap_remove(self.random.random_range(0..pending.len()));
        let fails = !self.is_healed && self.random.random_range(0..25) == 0;
        let event = match chosen {
            Pending::Result(event) => return self.deliver(at, event),
            Pending::Action(task, _, began) if fails || self.has_timed_out(began) => {
                self.leave_behind(at, chosen);
                Event::Done(task, Err("timed out".into()))
            }
            Pending::Action(task, action, _) => Event::Done(task, self.execute(at, action)),
        };
        if self.random.random_range(0..4) == 0 {
            self.nodes[at].process.pending.push(Pending::Result(event));
        } else {
            self.deliver(at, event);
        }
    }

    /// Every request has a deadline, which the collector's patience exceeds.
    fn has_timed_out(&self, began: i64) -> bool {
        self.now - began > LINGER_MS / 2
    }

    /// The request of an action that has failed, or whose process is gone, may still be on its way.
    pub fn leave_behind(&mut self, at: usize, pending: Pending) {
        let Pending::Action(_, action, began) = pending else {
            return;
        };
        let late = match action {
            Action::Commit(command) | Action::Announce(command) => Some(Late::Commit(command)),
            Action::UploadSegment(entry) => {
                let object = self.segment_object(at, &entry);
                object.map(|object| Late::Put(entry.id, object, began))
            }
            Action::UploadPage(entry, page) => Some(Late::Put(entry.id, Object::Page(page), began)),
            _ => None,
        };
        self.late
            .extend(late.filter(|_| self.random.random_range(0..3) > 0));
    }

    pub fn arrive(&mut self) {
        if self.late.is_empty() {
            return;
        }
        self.counts.late += 1;
        match self
            .late
            .swap_remove(self.random.random_range(0..self.late.len()))
        {
            Late::Commit(command) => drop(self.submit(*command)),
            Late::Put(_, _, began) if self.has_timed_out(began) => {}
            Late::Put(id, object, _) => drop(self.bucket.objects.insert(id, object)),
        }
    }

    fn commit(&mut self, at: usize, mut command: Command) -> Result<(), String> {
        if self.scenario.defect == Some(Defect::InferLogStart)
            && let Command::UpdateRemoteSegment(entry) = &mut command
            && entry.state == RemoteLogSegmentState::DeleteSegmentStarted
            && let Some(oldest) = self
                .image
                .remote_log(PARTITION)
                .and_then(|log| log.readable().next())
        {
            *entry = RemoteLogSegmentMetadata {
                state: entry.state,
                ..oldest.clone()
            };
        }
        self.submit(command)?;
        self.hear(at);
        Ok(())
    }

    fn segment_object(&self, at: usize, entry: &RemoteLogSegmentMetadata) -> Option<Object> {
        let disk = &self.nodes[at].disk;
        let offsets = [entry.base_offset, entry.end_offset];
        disk.bases.windows(2).find(|pair| **pair == offsets)?;
        let records = (entry.base_offset..entry.end_offset).filter_map(|offset| disk.get(offset));
        Some(Object::Segment {
            entry: Box::new(entry.clone()),
            records: records.collect(),
            lineage: LeaderEpochs::from_entries(disk.epochs.range(0, entry.end_offset)),
        })
    }

    fn execute(&mut self, at: usize, action: Action) -> Result<Outcome, String> {
        match action {
            Action::Commit(command) | Action::Announce(command) => self.commit(at, *command)?,
            Action::ChangeLog(epoch, change) if epoch == self.replica_epoch(at) => {
                self.change_log(at, change);
            }
            Action::ChangeLog(..) => {}
            _ if self.store_is_down => return Err("the store is down".into()),
            Action::UploadSegment(mut entry) => {
                let object = self
                    .segment_object(at, &entry)
                    .ok_or("the segment is gone")?;
                self.check_upload(at, &entry);
                self.bucket.objects.insert(entry.id, object);
                entry.state = RemoteLogSegmentState::CopySegmentFinished;
                entry.contents = Contents::own((entry.log_bytes(), 1), (1, 1));
                return Ok(Outcome::Uploaded(entry));
            }
            Action::UploadPage(mut entry, page) => {
                self.bucket.objects.insert(entry.id, Object::Page(page));
                let key = Some(entry.key(ObjectKind::Page));
                if let Contents::Page(summary) = &mut entry.contents {
                    summary.extent = Extent {
                        key,
                        ..Extent::own(1, 1)
                    };
                }
                self.counts.pages += 1;
                return Ok(Outcome::Uploaded(entry));
            }
            Action::ReadPage(entry) => {
                let page = self.bucket.page(entry.id).cloned();
                return Ok(page.map_or(Outcome::PageLost, Outcome::Page));
            }
            Action::AddToBundle(_) => unreachable!("the partition is alone"),
            Action::RebuildPage(entry) => panic!("no page is lost: {entry:?}"),
        }
        Ok(Outcome::Done)
    }

    fn change_log(&mut self, at: usize, change: LogChange) {
        let disk = &mut self.nodes[at].disk;
        match change {
            LogChange::AdvanceLogStart(to) => {
                disk.advance_log_start(to);
                self.counts.retained += 1;
            }
            LogChange::DeleteLocalSegments { below } => {
                disk.delete_below(below.min(disk.high_watermark));
                disk.trimmed_to = disk.trimmed_to.max(below.min(disk.start));
            }
            // No record expires by time here, and no lineage is an estimate.
            LogChange::RollIfExpired { .. } | LogChange::RepairEpochs(_) => {}
        }
    }

    /// One decision of a takeover, if the node's metadata name it the leader.
    pub fn take_over(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let image = node.image.clone();
        let state = image.partition(PARTITION);
        let Some(state) = state.filter(|state| node.up && state.leader == Some(node.id)) else {
            node.process.leads = None;
            return;
        };
        let leader_epoch = state.leader_epoch;
        if node
            .process
            .leads
            .take_if(|epoch| *epoch != leader_epoch)
            .is_none()
            && node.process.leads.is_some()
        {
            return;
        }
        let (leader, disk) = ((node.id, leader_epoch), &mut node.disk);
        let remote = image.remote_state(PARTITION).cloned().unwrap_or_default();
        let election = Election {
            is_recovering: state.leader_recovering,
            unclean_epoch: remote.unclean_election(),
            has_successor: state.isr.len() > 1,
        };
        let first_batch_from = |from: i64| {
            let batch = (from.max(disk.start)..disk.end()).find_map(|start_offset| {
                let epoch = LeaderEpoch(disk.get(start_offset).filter(|r| !r.is_removed)?.epoch);
                Some(EpochStart {
                    epoch,
                    start_offset,
                })
            });
            Ok::<_, Infallible>(batch)
        };
        let is_tiered = image.is_tiered(PARTITION.topic_id);
        let Ok(mut decision) = take_over(
            &remote,
            &disk.local_log(),
            is_tiered,
            election,
            first_batch_from,
        );
        match (self.scenario.defect, &mut decision) {
            (Some(Defect::SkipTakeover), _) => {
                decision = Takeover::Lead {
                    log_start_offset: 0,
                }
            }
            (Some(Defect::InferLogStart), Takeover::Lead { log_start_offset }) => {
                *log_start_offset = first_held_offset(remote.readable(), &disk.local_log());
            }
            _ => {}
        }
        match decision {
            Takeover::Lead { log_start_offset } => {
                disk.high_watermark = disk.high_watermark.max(log_start_offset);
                disk.advance_log_start(log_start_offset);
                disk.epochs.assign(leader_epoch, disk.end());
                node.process.leads = Some(leader_epoch);
            }
            Takeover::RepairEpochs(epochs) => disk.epochs = LeaderEpochs::from_entries(epochs),
            Takeover::AdvanceLogStart(offset) => {
                let command = tier_command(
                    &image,
                    PARTITION,
                    leader,
                    TierAction::AdvanceLogStart(offset),
                );
                self.note_retention(at);
                self.counts.raised_at_takeover += 1;
                if let Some(command) = command {
                    // The next decision raises the log start, unless the process ends first.
                    let _ = self.commit(at, command).inspect_err(|_| self.hear(at));
                } else {
                    self.nodes[at].disk.advance_log_start(offset);
                }
            }
            Takeover::Restart {
                offset,
                log_start_offset,
            } => {
                let lineage = if offset > log_start_offset {
                    self.bucket.lineage_at(&remote, offset)
                } else {
                    Some(LeaderEpochs::default())
                };
                if let Some(lineage) = lineage.filter(|_| !self.store_is_down) {
                    disk.begin_behind_tier(offset, log_start_offset, lineage);
                    self.counts.behind_tier += 1;
                }
            }
            Takeover::Truncate { from, resumes_at } => {
                let cut = TierAction::Truncate(RemoteLogCut {
                    partition: PARTITION,
                    broker_id: leader.0,
                    leader_epoch,
                    from,
                    resumes_at,
                    gap: RemoteLogSegmentId(Uuid::from_u128(self.random.random())),
                    gap_leader_epochs: disk.epochs.range(from, resumes_at),
                    event_timestamp_ms: self.now,
                });
                let command = tier_command(&image, PARTITION, leader, cut).unwrap();
                self.counts.truncated += u64::from(self.commit(at, command).is_ok());
            }
            Takeover::RestoreTail(_) => unreachable!("the partition is not restored"),
            // The replica resigns; here its whole broker does.
            Takeover::Resign { offset } => {
                self.note_resigned(offset);
                self.stop(at);
            }
        }
    }

    /// One step of a node's collector. Several run at once where brokers disagree on whose job it is.
    pub fn collect(&mut self, at: usize) {
        let now = MonotonicMs::new(self.now);
        let node = &mut self.nodes[at];
        if !node.up {
            return;
        }
        match node.process.garbage.pop() {
            None => {
                // Brokers with different images may collect the same garbage, so all of them do here.
                let chosen = node.process.collector.choose(&node.image, now, 8, |_| true);
                node.process
                    .garbage
                    .extend(chosen.into_iter().map(|garbage| (garbage, false)));
            }
            Some((_, false)) if self.store_is_down => {}
            Some((garbage, false)) => {
                match &garbage {
                    Garbage::Entry(entry) => {
                        for object in entry.objects() {
                            let id = ObjectKey::parse(&object.key).unwrap().id;
                            self.counts.collected +=
                                u64::from(self.bucket.objects.remove(&id).is_some());
                        }
                    }
                    Garbage::Bundle(_) => unreachable!("the partition is alone"),
                    Garbage::Topic { id, .. } => self.bucket.purge(&node.image, *id),
                }
                node.process.garbage.push((garbage, true));
            }
            Some((garbage, true)) => {
                if let Some(command) = node.process.collector.deleted(garbage, now) {
                    let _ = self.submit(command);
                    self.hear(at);
                }
            }
        }
    }
}
