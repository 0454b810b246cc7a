//! Random histories of one share partition. Leaders and the share coordinator fail over; requests
//! between them are lost, repeated and reordered; locks expire; both logs are compacted; unclean
//! elections truncate the partition; an administrator resets the group. `checks` has the invariants.
//!
//! A former leader still takes acknowledgements and writes them; its lease keeps it from delivering.

mod checks;
mod log;

use std::collections::VecDeque;

use strandline_types::{EpochStart, LeaderEpoch};

use super::*;

const MEMBERS: [&str; 3] = ["a", "b", "c"];

type Acknowledgements = Vec<(Range<Offset>, AcknowledgeType)>;

#[derive(Default)]
struct Leader {
    partition: Option<SharePartition>,
    /// The request to the share coordinator that has no response yet, with the ticket of a write.
    waits: Option<(Token, Ticket)>,
    /// Acknowledgements whose responses wait for a write.
    unconfirmed: Vec<(Ticket, Acknowledgements)>,
    /// The end of each lock that the leader has given out.
    locks: BTreeMap<Offset, (&'static str, MonotonicMs)>,
    /// The history of the log while this broker led it.
    epochs: Vec<EpochStart>,
}

impl Leader {
    fn unload(&mut self) {
        *self = Self {
            epochs: std::mem::take(&mut self.epochs),
            ..Self::default()
        };
    }
}

#[derive(Clone, Debug, Default)]
struct Fate {
    deliveries: i16,
    is_accepted: bool,
    is_rejected: bool,
    has_dead_letter: bool,
    is_confirmed: bool,
}

struct Queue {
    random: Random,
    config: DeliveryConfig,
    now: Now,
    has_faults: bool,
    has_dead_letter_topic: bool,
    /// The partition is newer than the group, which would otherwise start at its end.
    is_added: bool,
    most_updates: i16,
    group_start: Offset,
    epochs: Vec<EpochStart>,
    batches: Vec<BatchSpan>,
    log: Range<Offset>,
    /// By leader epoch.
    leaders: Vec<Leader>,
    coordinator: ShareCoordinator,
    state_log: Log,
    appends: VecDeque<StateAppend>,
    requests: Vec<(Token, ShareCommand)>,
    token: Token,
    /// The offsets that members process, with the leader epoch of their delivery.
    held: Vec<(usize, &'static str, Range<Offset>)>,
    fates: BTreeMap<Offset, Fate>,
}

impl Queue {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let config = DeliveryConfig {
            delivery_limit: 2 + random.below(5) as i16,
            max_locks: 3 + random.below(30) as i32,
            ..CONFIG
        };
        let is_added = random.one_in(2);
        let command = if is_added {
            initialize(0, 0)
        } else {
            initialize(1, -1)
        };
        let mut initialized = ShareCoordinator::new(memory()).execute(0, key(), command, at(0));
        let state_log = vec![initialized.appends.remove(0).log_record()];
        let mut queue = Self {
            has_dead_letter_topic: random.one_in(2),
            is_added,
            most_updates: random.below(20) as i16,
            group_start: 0,
            epochs: Vec::new(),
            random,
            config,
            now: at(0),
            has_faults: true,
            batches: Vec::new(),
            log: 0..0,
            leaders: Vec::new(),
            coordinator: replayed(&state_log),
            state_log,
            appends: VecDeque::new(),
            requests: Vec::new(),
            token: 0,
            held: Vec::new(),
            fates: BTreeMap::new(),
        };
        queue.elect();
        queue
    }

    fn is_faulty(&mut self, one_in: usize) -> bool {
        self.has_faults && self.random.one_in(one_in)
    }

    /// The leader reads its state, or writes its changes.
    fn send(&mut self, epoch: usize) {
        let leader = &mut self.leaders[epoch];
        let next = match &leader.partition {
            Some(partition) => partition
                .pending_write()
                .map(|(ticket, write)| (ticket, StateCommand::Write(write).into())),
            None => Some((
                Ticket::default(),
                ShareCommand::read(epoch as i32, leader.epochs.clone()),
            )),
        };
        if let Some((ticket, command)) = next.filter(|_| leader.waits.is_none()) {
            self.token += 1;
            leader.waits = Some((self.token, ticket));
            self.requests.push((self.token, command));
        }
    }

    fn time_out(&mut self, epoch: usize) {
        if let Some((token, _)) = self.leaders[epoch].waits {
            self.respond(token, Err(ErrorCode::RequestTimedOut));
        }
    }

    fn deliver_request(&mut self) {
        if !self.requests.is_empty() {
            let (token, command) = self.requests.remove(self.random.below(self.requests.len()));
            if self.is_faulty(10) {
                self.requests.push((token, command.clone()));
            }
            self.coordinator.limit_updates(self.most_updates);
            let outcome = self.coordinator.execute(token, key(), command, self.now);
            self.take(outcome);
        }
    }

    fn take(&mut self, outcome: ShareOutcome) {
        self.appends.extend(outcome.appends);
        for (token, result) in outcome.replies {
            if !self.is_faulty(20) {
                self.respond(token, result);
            }
        }
    }

    fn respond(&mut self, token: Token, result: StateResult) {
        for (leader, epoch) in self.leaders.iter_mut().zip(0..) {
            let Some((_, ticket)) = leader.waits.take_if(|(own, _)| *own == token) else {
                continue;
            };
            match (&mut leader.partition, &result) {
                (None, Ok(stored)) => {
                    let mut partition =
                        SharePartition::new(stored, epoch, memory().reserve(0).unwrap());
                    if self.has_dead_letter_topic {
                        partition.keep_dead_records();
                    }
                    leader.partition = Some(partition);
                }
                (None, Err(_)) => {}
                (Some(partition), Ok(_)) => partition.write_succeeded(ticket),
                (Some(partition), Err(_)) => partition.write_failed(),
            }
        }
    }

    fn confirm(&mut self) {
        for leader in &mut self.leaders {
            let is_durable = |ticket| {
                leader
                    .partition
                    .as_ref()
                    .is_some_and(|partition| partition.is_durable(ticket))
            };
            let runs = leader
                .unconfirmed
                .extract_if(.., |(ticket, _)| is_durable(*ticket))
                .flat_map(|(_, runs)| runs);
            for offset in runs
                .filter(|(_, kind)| matches!(kind, Accept | Reject))
                .flat_map(|(run, _)| run)
            {
                self.fates.entry(offset).or_default().is_confirmed = true;
            }
        }
    }

    fn end_append(&mut self) {
        if let Some(append) = self.appends.pop_front() {
            let fails = self.is_faulty(15);
            if !fails || self.random.one_in(2) {
                self.state_log.extend(append.log_records());
            }
            let outcome = if fails {
                self.coordinator
                    .failed(append, ErrorCode::CoordinatorNotAvailable)
            } else {
                self.coordinator.committed(append, self.now)
            };
            self.take(outcome);
        }
    }

    fn fail_over(&mut self) {
        let survivors = self.random.below(2);
        for append in self.appends.drain(..).take(survivors) {
            self.state_log.extend(append.log_records());
        }
        let mut later = BTreeSet::new();
        self.state_log.reverse();
        self.state_log
            .retain(|(key, _)| later.insert(key.clone()) || self.random.one_in(3));
        self.state_log.reverse();
        self.coordinator = replayed(&self.state_log);
    }

    fn fetch(&mut self, member: &'static str) -> Result<(), String> {
        let (epoch, now) = (self.leaders.len() - 1, self.now.monotonic);
        let leader = &mut self.leaders[epoch];
        let Some(partition) = &mut leader.partition else {
            return Ok(());
        };
        partition.start_at(if self.is_added {
            self.log.end
        } else {
            self.log.start
        });
        partition.follow_log_start(self.log.start);
        partition.expire_locks(&self.config, now);
        let Some(from) = partition
            .next_fetch_offset(&self.config)
            .filter(|from| *from < self.log.end)
        else {
            return Ok(());
        };
        let count = 1 + self.random.below(5);
        let batches: Vec<_> = self
            .batches
            .iter()
            .filter(|batch| batch.offsets.end > from)
            .take(count)
            .cloned()
            .collect();
        let end = batches
            .get(count - 1)
            .map_or(self.log.end, |batch| batch.offsets.end);
        let most = 1 + self.random.below(12) as i64;
        let is_strict = self.random.one_in(2);
        let limit = if is_strict {
            AcquireLimit::Strict(most)
        } else {
            AcquireLimit::Soft(most)
        };
        let read = ReadBatches {
            offsets: from..end,
            batches,
        };
        let mut total = 0;
        let is_last = partition.offers_last_attempt(&read, &self.config);
        for run in partition.acquire(&member.into(), &read, limit, &self.config, now) {
            let offsets = run.first_offset..run.last_offset + 1;
            for offset in offsets.clone() {
                let fate = self.fates.entry(offset).or_default();
                let lock = leader.locks.insert(
                    offset,
                    (member, now.plus_ms(self.config.lock_duration_ms.into())),
                );
                (fate.deliveries, total) = (fate.deliveries + 1, total + 1);
                let problem = if fate.is_confirmed {
                    "after a confirmed acknowledgement"
                } else if lock.is_some_and(|(_, until)| now < until) {
                    "under a lock"
                } else if offset < self.log.start
                    || !read
                        .batches
                        .iter()
                        .any(|batch| batch.is_deliverable && batch.offsets.contains(&offset))
                {
                    "without a record"
                } else if run.delivery_count > fate.deliveries.min(self.config.delivery_limit) {
                    "with too high a count"
                } else if is_last != (run.delivery_count == self.config.delivery_limit)
                    || is_last && total > 1
                {
                    "as a last attempt that is not announced or not alone"
                } else if is_strict && total > most {
                    "beyond a strict limit"
                } else {
                    continue;
                };
                return Err(format!("offset {offset} was delivered {problem}"));
            }
            self.held.push((epoch, member, offsets));
        }
        Ok(())
    }

    fn acknowledge(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let (epoch, member, offsets) = self.held.swap_remove(self.random.below(self.held.len()));
        let kinds = &[Accept, Accept, Accept, Release, Release, Reject, Renew];
        let cut = offsets.start + self.random.below(offsets.clone().count()) as i64;
        let runs = [offsets.start..cut, cut..offsets.end]
            .into_iter()
            .filter(|run| !run.is_empty());
        let runs: Acknowledgements = runs
            .map(|run| (run, self.random.pick(kinds).unwrap()))
            .collect();
        // A client may also send them to the new leader.
        let epoch = if self.is_faulty(4) {
            self.leaders.len() - 1
        } else {
            epoch
        };
        self.apply(epoch, member, runs);
    }

    fn apply(&mut self, epoch: usize, member: &'static str, runs: Acknowledgements) {
        let (leader, now) = (&mut self.leaders[epoch], self.now.monotonic);
        let result = leader
            .partition
            .as_mut()
            .map(|partition| partition.acknowledge(&member.into(), &runs, &self.config, now));
        let Some(Ok(ticket)) = result else {
            return;
        };
        for (run, kind) in runs.clone() {
            for offset in run.clone() {
                let fate = self.fates.entry(offset).or_default();
                fate.is_accepted |= kind == Accept;
                fate.is_rejected |= kind == Reject;
                match leader
                    .locks
                    .get_mut(&offset)
                    .filter(|(holder, until)| *holder == member && now < *until)
                {
                    Some((_, until)) if kind == Renew => {
                        *until = now.plus_ms(self.config.lock_duration_ms.into());
                    }
                    Some((_, until)) => *until = now,
                    None => {}
                }
            }
            self.held
                .extend((kind == Renew).then_some((epoch, member, run)));
        }
        leader.unconfirmed.push((ticket, runs));
    }

    fn close_session(&mut self, member: &str) {
        let leader = self.leaders.last_mut().unwrap();
        leader.locks.retain(|_, (holder, _)| *holder != member);
        leader
            .partition
            .iter_mut()
            .for_each(|partition| partition.release_member(member, &self.config));
    }

    /// The leader drops a partition that is idle, and will read it again.
    fn evict(&mut self) {
        let leader = self.leaders.last_mut().unwrap();
        if leader
            .partition
            .as_ref()
            .is_some_and(SharePartition::is_idle)
        {
            leader.unload();
        }
    }

    /// The append may fail, and the leader may not learn of its success.
    fn write_dead_letters(&mut self) {
        let is_lost = self.is_faulty(4);
        let is_unconfirmed = self.is_faulty(4);
        let partition = self.leaders.last_mut().unwrap().partition.as_mut();
        let Some(partition) = partition.filter(|own| own.is_durable(own.ticket()) && !is_lost)
        else {
            return;
        };
        let dead = partition.dead_records(&self.config);
        let written = dead.iter().flat_map(|run| run.offsets.clone());
        let mut end = 0;
        for offset in written.take(1 + self.random.below(8)) {
            self.fates.entry(offset).or_default().has_dead_letter = true;
            end = offset + 1;
        }
        if !is_unconfirmed {
            partition.archive_below(&dead, end);
        }
    }

    /// The steps of AlterShareGroupOffsets, which its caller repeats until all succeed.
    fn reset(&mut self) {
        self.has_faults = false;
        self.group_start = self.log.start + self.random.below(self.log.clone().count() + 1) as i64;
        self.finish_appends();
        let state_epoch = self.coordinator.states().next().unwrap().1.state_epoch + 1;
        let leader_epoch = self.leaders.len() as i32 - 1;
        for command in [
            initialize(state_epoch, self.group_start),
            StateCommand::Read { leader_epoch },
        ] {
            let outcome = self.coordinator.execute(0, key(), command, self.now);
            self.take(outcome);
            self.finish_appends();
        }
        self.leaders.last_mut().unwrap().unload();
        self.forget_from(0);
        self.has_faults = true;
    }

    fn finish_appends(&mut self) {
        while !self.appends.is_empty() {
            self.end_append();
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let member = self.random.pick(&MEMBERS).unwrap();
        let behind = usize::from(self.random.one_in(4));
        let epoch = self.leaders.len().saturating_sub(1 + behind);
        match self.random.below(212) {
            0..30 => self.fetch(member)?,
            30..55 => self.acknowledge(),
            55..95 => self.send(epoch),
            95..130 => self.deliver_request(),
            130..165 => self.end_append(),
            165..178 => self.produce(),
            178..184 => self.now = at(self.now.monotonic.get() + self.random.below(900) as i64),
            184..190 => self.time_out(epoch),
            190..192 => self.remove_records(),
            192..194 => self.close_session(member),
            194..196 => self.evict(),
            196..198 => self.elect(),
            198..200 => self.fail_over(),
            200 => self.elect_uncleanly(),
            201 if self.random.one_in(3) => self.reset(),
            _ => self.write_dead_letters(),
        }
        self.confirm();
        self.check_lag().map(drop)
    }
}
