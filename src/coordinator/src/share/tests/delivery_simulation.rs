//! Random histories of one share partition. Leaders and the share coordinator fail over; requests
//! between them are lost, repeated and reordered; locks expire; the log is compacted and truncated.
//!
//! No record is delivered after its acceptance was confirmed, or while another member holds it. Every
//! record is accepted, is rejected, reaches the delivery limit, or leaves the log. A former leader
//! still takes acknowledgements and writes them; its lease keeps it from delivering.

use std::collections::VecDeque;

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
}

#[derive(Clone, Debug, Default)]
struct Fate {
    deliveries: i16,
    is_settled: bool,
    is_confirmed: bool,
}

struct Queue {
    random: Random,
    config: DeliveryConfig,
    now: Now,
    has_faults: bool,
    batches: Vec<BatchSpan>,
    log: Range<Offset>,
    /// By leader epoch.
    leaders: Vec<Leader>,
    coordinator: ShareCoordinator,
    state_log: Log,
    appends: VecDeque<StateAppend>,
    requests: Vec<(Token, StateCommand)>,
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
        let mut initialized =
            ShareCoordinator::new(memory()).execute(0, key(), initialize(1, -1), at(0));
        let state_log = vec![initialized.appends.remove(0).log_record()];
        Self {
            random,
            config,
            now: at(0),
            has_faults: true,
            batches: Vec::new(),
            log: 0..0,
            leaders: vec![Leader::default()],
            coordinator: replayed(&state_log),
            state_log,
            appends: VecDeque::new(),
            requests: Vec::new(),
            token: 0,
            held: Vec::new(),
            fates: BTreeMap::new(),
        }
    }

    fn is_faulty(&mut self, one_in: usize) -> bool {
        self.has_faults && self.random.one_in(one_in)
    }

    fn produce(&mut self) {
        let offsets = self.log.end..self.log.end + 1 + self.random.below(8) as i64;
        self.log.end = offsets.end;
        self.batches.push(BatchSpan {
            offsets,
            is_deliverable: !self.random.one_in(5),
        });
    }

    /// Compaction removes a batch, or retention the oldest ones.
    fn remove_records(&mut self) {
        if self.random.one_in(3) {
            self.log.start = self
                .log
                .end
                .min(self.log.start + self.random.below(10) as i64);
        } else if !self.batches.is_empty() {
            self.batches.remove(self.random.below(self.batches.len()));
        }
    }

    /// The leader reads its state, or writes its changes.
    fn send(&mut self, epoch: usize) {
        let leader = &mut self.leaders[epoch];
        let next = match &leader.partition {
            Some(partition) => partition
                .pending_write()
                .map(|(ticket, write)| (ticket, StateCommand::Write(write))),
            None => Some((
                Ticket::default(),
                StateCommand::Read {
                    leader_epoch: epoch as i32,
                },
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
                    leader.partition = Some(SharePartition::new(
                        stored,
                        epoch,
                        memory().reserve(0).unwrap(),
                    ));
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
                self.state_log.push(append.log_record());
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
        self.state_log.extend(
            self.appends
                .drain(..)
                .take(survivors)
                .map(|append| append.log_record()),
        );
        self.state_log
            .drain(..self.random.below(self.state_log.len()));
        self.coordinator = replayed(&self.state_log);
    }

    fn fetch(&mut self, member: &'static str) -> Result<(), String> {
        let (epoch, now) = (self.leaders.len() - 1, self.now.monotonic);
        let leader = &mut self.leaders[epoch];
        let Some(partition) = &mut leader.partition else {
            return Ok(());
        };
        partition.start_at(self.log.start);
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
        let kinds: &[_] = if self.has_faults {
            &[Accept, Accept, Accept, Release, Release, Reject, Renew]
        } else {
            &[Accept]
        };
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
                self.fates.entry(offset).or_default().is_settled |= matches!(kind, Accept | Reject);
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
            *leader = Leader::default();
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let member = self.random.pick(&MEMBERS).unwrap();
        let behind = usize::from(self.random.one_in(4));
        let epoch = self.leaders.len().saturating_sub(1 + behind);
        match self.random.below(200) {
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
            196..198 => self.leaders.push(Leader::default()),
            _ => self.fail_over(),
        }
        self.confirm();
        Ok(())
    }

    /// Returns the number of records whose acknowledgements were confirmed.
    fn run(&mut self) -> Result<usize, String> {
        (0..500).try_for_each(|_| self.step())?;
        self.has_faults = false;
        self.produce();
        let epoch = self.leaders.len() - 1;
        let is_done = |queue: &Self| {
            queue
                .coordinator
                .states()
                .any(|(_, state)| state.lag(queue.log.end) == Some(0))
        };
        for _ in 0..2000 {
            self.now = at(self.now.monotonic.get() + 100);
            self.time_out(epoch);
            self.send(epoch);
            while !self.requests.is_empty() || !self.appends.is_empty() {
                self.deliver_request();
                self.end_append();
            }
            self.confirm();
            if is_done(self) {
                return self.check_end();
            }
            self.fetch("a")?;
            self.acknowledge();
        }
        Err("the lag does not reach 0".into())
    }

    fn check_end(&self) -> Result<usize, String> {
        let records = self
            .batches
            .iter()
            .filter(|batch| batch.is_deliverable)
            .flat_map(|batch| batch.offsets.clone());
        let is_complete =
            |fate: &Fate| fate.is_settled || fate.deliveries >= self.config.delivery_limit;
        match records
            .filter(|offset| *offset >= self.log.start)
            .find(|offset| !self.fates.get(offset).is_some_and(is_complete))
        {
            Some(offset) => Err(format!(
                "offset {offset} is lost: {:?}",
                self.fates.get(&offset)
            )),
            None => Ok(self.fates.values().filter(|fate| fate.is_confirmed).count()),
        }
    }
}

#[test]
fn no_record_is_lost_or_delivered_after_its_acceptance_was_confirmed() {
    let run = |seed| {
        Queue::new(seed)
            .run()
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"))
    };
    let confirmed: usize = seeds().map(run).sum();
    assert!(
        confirmed > 20 * seeds().count(),
        "{confirmed} records confirmed"
    );
}
