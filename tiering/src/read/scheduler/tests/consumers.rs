//! Consumers with Java's default fetch sizes, and a store that is 50 ms away, on a simulated clock.

use std::collections::{BTreeMap, VecDeque};

use super::{BUDGET, MIB};
use crate::read::scheduler::{Decision, Demand, ReaderId, Scheduler, StreamId};

const STEP_MS: u64 = 10;
const FIRST_BYTE_MS: u64 = 50;
const GET_BYTES_PER_MS: u64 = 200_000;
const CONSUMER_BYTES_PER_MS: u64 = 400_000;
const FETCH_WAIT_MS: u64 = 500;
const FETCH_BYTES: u64 = 50 * MIB;
/// The distance between two ranges of a batch job.
const GAP_BYTES: u64 = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub struct Consumer {
    pub partitions: usize,
    /// For each partition.
    pub range_bytes: u64,
    pub batch_bytes: u64,
    /// A partition that is further ahead of the last one is paused, and so leaves the fetches.
    pub lead_bytes: u64,
    /// A pause takes effect so many fetches late: Java sends a fetch before it returns records.
    pub late_fetches: usize,
    /// A pause drops the last batch, which is then fetched again.
    pub refetches: bool,
    /// The ranges that follow the first one.
    pub more_ranges: u64,
    /// Each range has a new connection.
    pub reconnects: bool,
    pub start_ms: u64,
    pub sleep_ms: u64,
}

/// Reads each partition to its end, as fast as it can.
pub const fn sequential(partitions: usize, range_bytes: u64) -> Consumer {
    Consumer {
        partitions,
        range_bytes,
        batch_bytes: 100_000,
        lead_bytes: u64::MAX,
        late_fetches: 0,
        refetches: false,
        more_ranges: 0,
        reconnects: false,
        start_ms: 0,
        sleep_ms: 0,
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    pub downloaded_bytes: u64,
    pub delivered_bytes: u64,
    pub gets: u64,
    pub revocations: u64,
    pub elapsed_ms: u64,
}

impl Outcome {
    pub fn download_ratio(self) -> f64 {
        self.downloaded_bytes as f64 / self.delivered_bytes as f64
    }

    pub fn speed(self) -> f64 {
        self.delivered_bytes as f64 / self.elapsed_ms as f64
    }
}

struct Progress {
    consumer: Consumer,
    reader: ReaderId,
    positions: Vec<u64>,
    range_end: u64,
    log_end: u64,
    /// The positions at the last fetches.
    history: VecDeque<Vec<u64>>,
    /// The start and the partitions of the fetch that waits.
    fetch: Option<(u64, Vec<usize>)>,
    due_ms: u64,
}

impl Progress {
    fn unfinished(&self) -> Vec<usize> {
        (0..self.positions.len())
            .filter(|partition| self.positions[*partition] < self.range_end)
            .collect()
    }

    /// The position above which a partition is paused.
    fn limit(&self, positions: &[u64]) -> u64 {
        let last = self.unfinished().iter().map(|one| positions[*one]).min();
        last.unwrap_or(0).saturating_add(self.consumer.lead_bytes)
    }

    fn unpaused(&mut self) -> Vec<usize> {
        self.history.push_front(self.positions.clone());
        self.history.truncate(self.consumer.late_fetches + 1);
        let seen = self.history.back().unwrap();
        let limit = self.limit(seen);
        let mut partitions = self.unfinished();
        partitions.retain(|partition| seen[*partition] <= limit);
        partitions
    }
}

/// The state that `streams` keeps beside the scheduler.
#[derive(Default)]
struct Download {
    key: (ReaderId, usize),
    position: u64,
    next_turn: u64,
    log_end: u64,
    batch_bytes: u64,
    arrived_bytes: u64,
    delivered_bytes: u64,
    last_arrival_ms: u64,
}

#[derive(Default)]
struct Broker {
    scheduler: Scheduler,
    downloads: BTreeMap<StreamId, Download>,
    partitions: BTreeMap<(ReaderId, usize), Vec<StreamId>>,
    arrivals: BTreeMap<u64, Vec<(StreamId, u64)>>,
    outcome: Outcome,
}

impl Broker {
    fn close(&mut self, id: StreamId) {
        self.scheduler.close(id);
        let key = self.downloads.remove(&id).unwrap().key;
        self.partitions
            .get_mut(&key)
            .unwrap()
            .retain(|other| *other != id);
    }

    fn stream(&mut self, progress: &Progress, partition: usize) -> StreamId {
        let key = (progress.reader, partition);
        let position = progress.positions[partition];
        let own = self.partitions.entry(key).or_default();
        if let Some(id) = own
            .iter()
            .find(|id| self.downloads[*id].position == position)
        {
            return *id;
        }
        let replaced = own
            .iter()
            .copied()
            .min_by_key(|id| self.downloads[id].arrived_bytes);
        let replaced = replaced.filter(|_| own.len() > 1);
        let id = self.scheduler.open(progress.reader, 0);
        own.push(id);
        let download = Download {
            key,
            position,
            next_turn: position,
            log_end: progress.log_end,
            batch_bytes: progress.consumer.batch_bytes,
            ..Download::default()
        };
        self.downloads.insert(id, download);
        replaced.into_iter().for_each(|id| self.close(id));
        id
    }

    /// One pass of a fetch. Returns the bytes of each partition that has any.
    fn pass(
        &mut self,
        progress: &Progress,
        partitions: &[usize],
        now_ms: u64,
    ) -> Vec<(usize, u64)> {
        let mut left_bytes = FETCH_BYTES;
        let mut found = Vec::new();
        for partition in partitions {
            let id = self.stream(progress, *partition);
            let download = self.downloads.get_mut(&id).unwrap();
            let demand = Demand {
                missing_bytes: if download.arrived_bytes == 0 { MIB } else { 0 },
                ahead_bytes: (16 * download.delivered_bytes).min(192 * MIB),
            };
            self.scheduler.ask(id, demand, now_ms);
            let most = download.arrived_bytes.min(MIB).min(left_bytes);
            let bytes = most - most % download.batch_bytes;
            if bytes > 0 {
                left_bytes -= bytes;
                download.arrived_bytes -= bytes;
                download.position += bytes;
                download.delivered_bytes += bytes;
                self.outcome.delivered_bytes += bytes;
                self.scheduler.deliver(id, bytes);
                found.push((*partition, bytes));
                if download.position == download.log_end {
                    self.close(id);
                }
            }
        }
        self.scheduler.end_pass(progress.reader);
        found
    }

    fn schedule(&mut self, now_ms: u64) {
        while let Some(decision) = self.scheduler.decide(now_ms) {
            match decision {
                Decision::Grant { stream, bytes } => self.begin_turn(stream, bytes, now_ms),
                Decision::Revoke(stream) => {
                    self.outcome.revocations += 1;
                    self.close(stream);
                }
            }
            assert!(self.scheduler.held_bytes() <= BUDGET);
        }
    }

    fn begin_turn(&mut self, id: StreamId, granted_bytes: u64, now_ms: u64) {
        let download = self.downloads.get_mut(&id).unwrap();
        let bytes = (granted_bytes - granted_bytes % download.batch_bytes)
            .min(download.log_end - download.next_turn);
        self.scheduler.release(id, granted_bytes - bytes);
        if bytes == 0 {
            return self.scheduler.request_again(id, download.batch_bytes);
        }
        self.outcome.downloaded_bytes += bytes;
        self.outcome.gets += 1;
        download.next_turn += bytes;
        download.last_arrival_ms = download
            .last_arrival_ms
            .max(now_ms + FIRST_BYTE_MS + bytes / GET_BYTES_PER_MS);
        let arrivals = self.arrivals.entry(download.last_arrival_ms).or_default();
        arrivals.push((id, bytes));
        if download.next_turn < download.log_end {
            self.scheduler.request(id);
        }
    }

    fn receive(&mut self, now_ms: u64) {
        let later = self.arrivals.split_off(&(now_ms + 1));
        for (id, bytes) in std::mem::replace(&mut self.arrivals, later)
            .into_values()
            .flatten()
        {
            if let Some(download) = self.downloads.get_mut(&id) {
                download.arrived_bytes += bytes;
            }
        }
    }

    /// Returns whether the consumer has finished.
    fn serve(&mut self, progress: &mut Progress, now_ms: u64) -> bool {
        if now_ms < progress.due_ms {
            return false;
        }
        if progress.unfinished().is_empty() {
            return !self.begin_next_range(progress);
        }
        let fetch = progress.fetch.take();
        let (began_ms, partitions) = fetch.unwrap_or_else(|| (now_ms, progress.unpaused()));
        let found = self.pass(progress, &partitions, now_ms);
        if found.is_empty() && now_ms < began_ms + FETCH_WAIT_MS {
            progress.fetch = Some((began_ms, partitions));
            return false;
        }
        for (partition, bytes) in &found {
            progress.positions[*partition] += bytes;
        }
        let consumer = progress.consumer;
        if consumer.refetches {
            let limit = progress.limit(&progress.positions) + consumer.batch_bytes;
            for (partition, _) in &found {
                let position = &mut progress.positions[*partition];
                if (limit + 1..progress.range_end).contains(&*position) {
                    *position -= consumer.batch_bytes;
                }
            }
        }
        let bytes: u64 = found.iter().map(|(_, bytes)| bytes).sum();
        progress.due_ms = progress.due_ms.max(now_ms.saturating_sub(STEP_MS - 1))
            + bytes / CONSUMER_BYTES_PER_MS
            + consumer.sleep_ms;
        false
    }

    fn begin_next_range(&mut self, progress: &mut Progress) -> bool {
        let Some(left) = progress.consumer.more_ranges.checked_sub(1) else {
            return false;
        };
        progress.consumer.more_ranges = left;
        if progress.consumer.reconnects {
            let own = self
                .downloads
                .iter()
                .filter(|(_, one)| one.key.0 == progress.reader);
            let own: Vec<_> = own.map(|(id, _)| *id).collect();
            own.into_iter().for_each(|id| self.close(id));
            progress.reader += 1 << 32;
        }
        progress.positions.fill(progress.range_end + GAP_BYTES);
        progress.range_end += GAP_BYTES + progress.consumer.range_bytes;
        true
    }
}

/// Runs the consumers of one application until they have finished, or for `limit_ms`.
pub fn replay(consumers: &[Consumer], limit_ms: u64) -> Outcome {
    let mut broker = Broker {
        scheduler: Scheduler::new(BUDGET),
        ..Broker::default()
    };
    let start = |(consumer, reader): (&Consumer, ReaderId)| Progress {
        consumer: *consumer,
        reader,
        positions: vec![0; consumer.partitions],
        range_end: consumer.range_bytes,
        log_end: if consumer.more_ranges > 0 {
            u64::MAX
        } else {
            consumer.range_bytes
        },
        history: VecDeque::new(),
        fetch: None,
        due_ms: consumer.start_ms,
    };
    let mut running: Vec<_> = consumers.iter().zip(0..).map(start).collect();
    let mut now_ms = 0;
    while now_ms < limit_ms && !running.is_empty() {
        broker.receive(now_ms);
        running.retain_mut(|progress| !broker.serve(progress, now_ms));
        broker.schedule(now_ms);
        now_ms += STEP_MS;
    }
    Outcome {
        elapsed_ms: now_ms,
        ..broker.outcome
    }
}
