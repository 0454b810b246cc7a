//! Executes the effects of the state machine and of the takeover on the simulated disks and bucket.

mod eviction;

use std::convert::Infallible;

use rand::RngExt;
use strandline_log::LeaderEpochs;
use strandline_metadata::controller::{Command, RemoteLogCut, TierAction, tier_command};
use strandline_tiering::collector::LINGER_MS;
use strandline_tiering::lineage::first_held_offset;
use strandline_tiering::machine::{
    Action, Effect, Event, LocalReplica, LogChange, Observation, Outcome, Role, Step, Takeover,
    Task, take_over,
};
use strandline_tiering::planner::CleaningProgress;
use strandline_tiering::reconciliation::Election;
use strandline_types::{
    Contents, EpochStart, Extent, LeaderEpoch, ObjectKind, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState,
};
use uuid::Uuid;

use super::Defect;
use super::bucket::Object;
use super::cluster::{Cluster, Replica, broker_id};

const IDLE_MS: i64 = 300_000;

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
    Put(Vec<Object>, i64),
}

fn needs_store(action: &Action) -> bool {
    matches!(
        action,
        Action::UploadSegment(_)
            | Action::UploadPage(..)
            | Action::ReadPage(_)
            | Action::RebuildPage(_)
    )
}

impl Cluster {
    fn replica_epoch(&self, at: usize) -> LeaderEpoch {
        let heard = self.brokers[at % 3].image.partition(self.id(at));
        let heard = heard.map(|state| state.leader_epoch);
        self.replicas[at].leads.or(heard).unwrap_or(LeaderEpoch(-1))
    }

    /// Whether the replica's metadata name it the leader.
    pub fn is_named(&self, at: usize) -> bool {
        let heard = self.brokers[at % 3].image.partition(self.id(at));
        heard.is_some_and(|state| state.leader == Some(broker_id(at)))
    }

    fn observe(&self, at: usize) -> Observation {
        let replica = &self.replicas[at];
        let disk = &replica.disk;
        Observation {
            image: self.brokers[at % 3].image.clone(),
            partition: self.id(at),
            broker_id: broker_id(at),
            replica: LocalReplica {
                role: match replica.leads {
                    Some(_) => Role::Leader,
                    None if self.is_named(at) => Role::TakingOver,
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
            rules: self.partitions[at / 3].rules,
            owns_prefix: true,
            store_id: None,
            is_being_rewritten: self.brokers[at % 3].jobs.rewrites(at),
            bundling: self.scenario.is_mixed.then(|| self.bundle_rules(at)),
            is_being_cleaned: replica.is_cleaning,
            cleaning: self.partitions[at / 3]
                .compacted_since
                .map(|_| CleaningProgress {
                    cleaned_offset: disk.cleaned_offset,
                    disk_is_nearly_full: false,
                }),
            lost_pages: self.bucket.lost.clone(),
        }
    }

    pub fn deliver(&mut self, at: usize, event: Event) {
        if !self.brokers[at % 3].up {
            return;
        }
        let seen = self.observe(at);
        self.note_retention(at);
        // A broker would skip this replica.
        let is_idle = self.replicas[at].machine.is_idle() && seen.is_idle_until(self.now + IDLE_MS);
        self.count("idle", is_idle);
        for effect in self.replicas[at].machine.handle(event, &seen, self.now) {
            match effect {
                Effect::Run(task, action) => {
                    if is_idle && task != Task::Step(Step::Roll) {
                        self.violate(format!("an idle replica has work: {action:?}"));
                    }
                    let pending = Pending::Action(task, action, self.now);
                    self.replicas[at].pending.push(pending);
                }
                Effect::SegmentCopied => self.count("copies", true),
                Effect::PageRebuilt(_) => self.count("rebuilt", true),
                Effect::Ended(..) => {}
            }
        }
    }

    /// Runs one of a node's actions, in any order, or hands over a result.
    pub fn work(&mut self, at: usize) {
        let pending = &mut self.replicas[at].pending;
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
            Pending::Action(_, ref action, _) if self.store_hangs() && needs_store(action) => {
                self.count("requests that hang", true);
                return self.replicas[at].pending.push(chosen);
            }
            Pending::Action(task, Action::AddToBundle(requests), _) => {
                return self.brokers[at % 3].jobs.waiting.push((at, task, requests));
            }
            Pending::Action(task, action, _) => Event::Done(task, self.execute(at, action)),
        };
        if self.random.random_range(0..4) == 0 {
            self.replicas[at].pending.push(Pending::Result(event));
        } else {
            self.deliver(at, event);
        }
    }

    pub fn store_hangs(&self) -> bool {
        self.store_is_down && self.scenario.store_hangs
    }

    /// Every request has a deadline, which the collector's patience exceeds.
    pub fn has_timed_out(&self, began: i64) -> bool {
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
                object.map(|object| Late::Put(vec![object], began))
            }
            Action::UploadPage(entry, page) => {
                Some(Late::Put(vec![Object::page(&entry, page)], began))
            }
            _ => None,
        };
        self.late
            .extend(late.filter(|_| self.random.random_range(0..3) > 0));
    }

    pub fn arrive(&mut self) {
        if self.late.is_empty() {
            return;
        }
        self.count("late", true);
        match self
            .late
            .swap_remove(self.random.random_range(0..self.late.len()))
        {
            Late::Commit(command) => drop(self.submit(*command)),
            Late::Put(_, began) if self.has_timed_out(began) => {}
            Late::Put(objects, _) => self.bucket.put(objects),
        }
    }

    fn commit(&mut self, at: usize, mut command: Command) -> Result<(), String> {
        if self.scenario.defect == Some(Defect::InferLogStart)
            && let Command::UpdateRemoteSegment(entry) = &mut command
            && entry.state == RemoteLogSegmentState::DeleteSegmentStarted
            && let Some(oldest) = self
                .image
                .remote_log(self.id(at))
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

    pub fn segment_object(&self, at: usize, entry: &RemoteLogSegmentMetadata) -> Option<Object> {
        let disk = &self.replicas[at].disk;
        let offsets = [entry.base_offset, entry.end_offset];
        disk.bases.windows(2).find(|pair| **pair == offsets)?;
        let records = (entry.base_offset..entry.end_offset).filter_map(|offset| disk.get(offset));
        let lineage = LeaderEpochs::from_entries(disk.epochs.range(0, entry.end_offset));
        Some(Object::segment(entry, records.collect(), lineage).with_rows(self.heard_log(at)))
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
                entry.state = RemoteLogSegmentState::CopySegmentFinished;
                entry.contents = Contents::own((entry.log_bytes(), 1), (1, 1));
                let object = self.segment_object(at, &entry);
                self.bucket.put([object.ok_or("the segment is gone")?]);
                self.check_upload(at, &entry);
                return Ok(Outcome::Uploaded(entry));
            }
            Action::UploadPage(mut entry, page) => {
                self.bucket.put([Object::page(&entry, page)]);
                let key = Some(entry.key(ObjectKind::Page));
                if let Contents::Page(summary) = &mut entry.contents {
                    summary.extent = Extent {
                        key,
                        ..Extent::own(1, 1)
                    };
                }
                self.count("pages", true);
                return Ok(Outcome::Uploaded(entry));
            }
            Action::ReadPage(entry) => {
                let page = self
                    .bucket
                    .page(&entry)
                    .filter(|_| !self.bucket.lost.contains(&entry.id));
                return Ok(page.map_or(Outcome::PageLost, Outcome::Page));
            }
            Action::AddToBundle(_) => unreachable!("`work` has queued it"),
            Action::RebuildPage(entry) => return self.rebuild_page(at, &entry).map(Outcome::Page),
        }
        Ok(Outcome::Done)
    }

    fn change_log(&mut self, at: usize, change: LogChange) {
        let disk = &mut self.replicas[at].disk;
        match change {
            LogChange::AdvanceLogStart(to) => {
                disk.advance_log_start(to);
                self.count("retained", true);
            }
            LogChange::DeleteLocalSegments { below } => {
                disk.delete_below(below.min(disk.high_watermark));
                disk.trimmed_to = disk.trimmed_to.max(below.min(disk.start));
            }
            // No record expires by time here, and no lineage is an estimate.
            LogChange::RollIfExpired { .. } | LogChange::RepairEpochs(_) => {}
        }
    }

    /// One decision of a takeover, if the broker's metadata name it the leader.
    pub fn take_over(&mut self, at: usize) {
        if !self.brokers[at % 3].up || !self.is_named(at) {
            self.replicas[at].leads = None;
            return;
        }
        let partition = self.id(at);
        let image = self.brokers[at % 3].image.clone();
        let state = image.partition(partition).unwrap();
        let leader_epoch = state.leader_epoch;
        let leader = (broker_id(at), leader_epoch);
        let Replica { disk, leads, .. } = &mut self.replicas[at];
        *leads = leads.filter(|epoch| *epoch == leader_epoch);
        if leads.is_some() {
            return;
        }
        let remote = image.remote_state(partition).cloned().unwrap_or_default();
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
        let is_tiered = image.is_tiered(partition.topic_id);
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
                *leads = Some(leader_epoch);
                self.note_retention(at);
            }
            Takeover::RepairEpochs(epochs) => disk.epochs = LeaderEpochs::from_entries(epochs),
            Takeover::AdvanceLogStart(offset) => {
                let command = tier_command(
                    &image,
                    partition,
                    leader,
                    TierAction::AdvanceLogStart(offset),
                );
                self.note_retention(at);
                self.count("raised at takeover", true);
                if let Some(command) = command {
                    // The next decision raises the log start, unless the process ends first.
                    let _ = self.commit(at, command).inspect_err(|_| self.hear(at));
                } else {
                    self.replicas[at].disk.advance_log_start(offset);
                }
            }
            Takeover::Restart {
                offset,
                log_start_offset,
            } => {
                let lineage = if offset > log_start_offset {
                    self.bucket.lineage_at(&remote, offset)
                } else {
                    self.partitions[at / 3].history.restarts.insert(offset);
                    Some(LeaderEpochs::default())
                };
                if let Some(lineage) = lineage.filter(|_| !self.store_is_down) {
                    disk.begin_behind_tier(offset, log_start_offset, lineage);
                    self.count("behind tier", true);
                }
            }
            Takeover::Truncate { from, resumes_at } => {
                let cut = TierAction::Truncate(RemoteLogCut {
                    partition,
                    broker_id: leader.0,
                    leader_epoch,
                    from,
                    resumes_at,
                    gap: RemoteLogSegmentId(Uuid::from_u128(self.random.random())),
                    gap_leader_epochs: disk.epochs.range(from, resumes_at),
                    event_timestamp_ms: self.now,
                });
                let command = tier_command(&image, partition, leader, cut).unwrap();
                let is_committed = self.commit(at, command).is_ok();
                self.count("truncated", is_committed);
            }
            Takeover::RestoreTail(pending) => self.restore_tail(at, leader_epoch, &pending),
            // The replica resigns; here its whole broker does.
            Takeover::Resign { offset } => {
                self.note_resigned(at, offset);
                self.stop(at);
            }
        }
    }
}
