//! Our transaction coordinator, asked by `Compare.java` the same commands as Kafka's. Reads a command from each line of standard
//! input, and answers with one line: the effects and the state of every id, sorted and separated by tabs. With the argument
//! `groups`, the coordinator of groups answers (`groups.rs`).
//!
//! | command, behind its time in ms | meaning |
//! |---|---|
//! | `new EPOCH LEVEL MAX-TIMEOUT` | an empty coordinator; `LEVEL` is the finalized `transaction.version` |
//! | `init TOKEN ID TIMEOUT PRODUCER EPOCH REQUEST-VERSION FRESH` | InitProducerId; `FRESH` is the next producer id |
//! | `add TOKEN ID PRODUCER EPOCH CLIENT-VERSION PARTITIONS` | AddPartitionsToTxn |
//! | `verify TOKEN ID PRODUCER EPOCH PARTITIONS` | the same with `verifyOnly` |
//! | `end TOKEN ID PRODUCER EPOCH commit\|abort CLIENT-VERSION FRESH` | EndTxn |
//! | `committed ID COORDINATOR-EPOCH`, `refused ID COORDINATOR-EPOCH ERROR` | the end of an append |
//! | `marked ID PRODUCER COORDINATOR-EPOCH PARTITIONS` | markers are written |
//! | `tick FRESH`, `expire`, `level LEVEL` | time-outs, expiry, a new `transaction.version` |
//! | `list DURATION STATES PRODUCERS` | ListTransactions |
//! | `elect EPOCH LANDED PLANTED` | a new coordinator loads the log, in which the appends of the ids `LANDED` are, and the state `PLANTED` |
//!
//! A list has commas between its entries; `-` is an empty list.

mod groups;
mod modern;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Write, stdin, stdout};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use strandline_coordinator::transaction::{
    ClientVersion, Effect, EncodedTransaction, InitRequest, Outcome, PendingTransaction, Reply,
    TransactionConfig, TransactionCoordinator, TransactionFilter, TransactionMetadata,
    TransactionRecord, TransactionState,
};
use strandline_coordinator::{GroupMemory, Producer};
use strandline_types::{MonotonicMs, Now, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult;

const IDS: [&str; 4] = ["a", "b", "c", "d"];
/// The first version of InitProducerId whose clients know PRODUCER_FENCED.
const KNOWS_FENCED: i16 = 4;
const PLANTED_TIMEOUT_MS: i32 = 60_000;

fn unlimited() -> Arc<GroupMemory> {
    Arc::new(GroupMemory::new(usize::MAX))
}

struct OurSide {
    config: TransactionConfig,
    coordinator: TransactionCoordinator,
    epoch: i32,
    now: Now,
    /// The log, compacted: the last record of each id.
    log: BTreeMap<String, EncodedTransaction>,
    /// The state of each id as its last record has it, with what only the coordinator's memory keeps.
    states: BTreeMap<String, TransactionMetadata>,
    /// Appends under way, by id and coordinator epoch.
    appends: BTreeMap<(String, i32), (PendingTransaction, EncodedTransaction)>,
    /// Requests whose answer has the producer of the next transaction.
    with_next: BTreeSet<u64>,
    answer: BTreeSet<String>,
}

/// The words of a command.
struct Words<'a>(std::str::Split<'a, char>);

impl<'a> Words<'a> {
    fn text(&mut self) -> Result<&'a str> {
        self.0.next().context("the command is too short")
    }

    fn number<T: std::str::FromStr>(&mut self) -> Result<T> {
        let word = self.text()?;
        word.parse()
            .ok()
            .with_context(|| format!("{word} is no number"))
    }

    fn producer(&mut self) -> Result<Producer> {
        Ok(Producer {
            id: self.number()?,
            epoch: self.number()?,
        })
    }

    fn version(&mut self) -> Result<ClientVersion> {
        Ok(ClientVersion::from_level(self.number()?))
    }

    fn list(&mut self) -> Result<Vec<&'a str>> {
        let word = self.text()?;
        let words = word.split(',').filter(|word| *word != "-");
        Ok(words.collect())
    }

    fn partitions(&mut self) -> Result<Vec<TopicPartition>> {
        let partition = |name: &str| {
            let (topic, number) = name.rsplit_once('-').context("no partition")?;
            Ok(TopicPartition::new(topic, number.parse()?))
        };
        self.list()?.into_iter().map(partition).collect()
    }
}

impl OurSide {
    fn new(epoch: i32, level: i16, max_timeout_ms: i32) -> Self {
        let config = TransactionConfig {
            max_timeout_ms,
            ..TransactionConfig::default()
        };
        let mut coordinator = TransactionCoordinator::new(config, epoch, unlimited());
        coordinator.set_cluster_version(level);
        Self {
            config,
            coordinator,
            epoch,
            now: Now::default(),
            log: BTreeMap::new(),
            states: BTreeMap::new(),
            appends: BTreeMap::new(),
            with_next: BTreeSet::new(),
            answer: BTreeSet::new(),
        }
    }

    fn run(&mut self, command: &str) -> Result<String> {
        let mut words = Words(command.split(' '));
        let ms = words.number()?;
        self.now = Now {
            monotonic: MonotonicMs::new(ms),
            wall_ms: ms,
        };
        self.answer.clear();
        match words.text()? {
            "new" => *self = Self::new(words.number()?, words.number()?, words.number()?),
            "init" => self.init(&mut words)?,
            "add" => {
                let (token, id) = (words.number()?, words.text()?);
                let (producer, version) = (words.producer()?, words.version()?);
                let partitions = words.partitions()?;
                let coordinator = &mut self.coordinator;
                let now = self.now;
                let out = coordinator.add_partitions(token, id, producer, partitions, version, now);
                self.note(out)?;
            }
            "verify" => self.verify(&mut words)?,
            "end" => self.end(&mut words)?,
            "committed" => {
                let (id, epoch) = (words.text()?, words.number()?);
                let (append, encoded) = self.end_append(id, epoch)?;
                if epoch == self.epoch {
                    self.store(id, encoded, append.record.metadata.clone());
                }
                let out = self.coordinator.committed(append, self.now);
                self.note(out)?;
            }
            "refused" => {
                let (append, _) = self.end_append(words.text()?, words.number()?)?;
                let error = ErrorCode::from_code(words.number()?).context("an unknown error")?;
                let out = self.coordinator.failed(append, error, self.now);
                self.note(out)?;
            }
            "marked" => {
                let (id, producer, epoch) = (words.text()?, words.number()?, words.number()?);
                let partitions = words.partitions()?;
                let coordinator = &mut self.coordinator;
                let out = coordinator.partitions_marked(id, producer, epoch, &partitions, self.now);
                self.note(out)?;
            }
            "tick" => self.tick(words.number()?)?,
            "expire" => {
                let out = self.coordinator.expire(self.now);
                self.note(out)?;
            }
            "list" => self.list(&mut words)?,
            "elect" => self.elect(&mut words)?,
            "level" => self.coordinator.set_cluster_version(words.number()?),
            other => bail!("{other} is no command"),
        }
        for id in IDS {
            let state = self.state(id)?;
            self.answer.insert(format!("state {id} {state}"));
        }
        let lines: Vec<&str> = self.answer.iter().map(String::as_str).collect();
        Ok(lines.join("\t"))
    }

    fn init(&mut self, words: &mut Words) -> Result<()> {
        let token = words.number()?;
        let transactional_id = words.text()?.to_owned();
        let timeout_ms = words.number()?;
        let expected = Some(words.producer()?);
        let knows_fenced = words.number::<i16>()? >= KNOWS_FENCED;
        let request = InitRequest {
            transactional_id,
            timeout_ms,
            expected,
            version: ClientVersion::V0,
            knows_fenced,
        };
        let fresh = words.number()?;
        let coordinator = &mut self.coordinator;
        let out = coordinator.init_producer_id(token, request, fresh, self.now);
        self.note(out)
    }

    fn verify(&mut self, words: &mut Words) -> Result<()> {
        let (token, id): (u64, _) = (words.number()?, words.text()?);
        let (producer, partitions) = (words.producer()?, words.partitions()?);
        let codes = self.coordinator.verify(id, producer, &partitions);
        let codes = codes.unwrap_or_else(|error| vec![error; partitions.len()]);
        for (partition, error) in partitions.iter().zip(codes) {
            let code = error.code();
            self.answer
                .insert(format!("reply {token} {partition} {code}"));
        }
        Ok(())
    }

    fn end(&mut self, words: &mut Words) -> Result<()> {
        let (token, id) = (words.number()?, words.text()?);
        let producer = words.producer()?;
        let result = match words.text()? {
            "commit" => TransactionResult::Commit,
            _ => TransactionResult::Abort,
        };
        let version = words.version()?;
        let fresh = Some(words.number()?);
        if version == ClientVersion::V2 {
            self.with_next.insert(token);
        }
        let now = self.now;
        let coordinator = &mut self.coordinator;
        let mut out = coordinator.end(token, id, producer, result, version, None, now);
        if let [(_, Reply::NeedsProducerId)] = out.replies.as_slice() {
            out = coordinator.end(token, id, producer, result, version, fresh, now);
        }
        self.note(out)
    }

    fn list(&mut self, words: &mut Words) -> Result<()> {
        let duration_ms = words.number()?;
        let states = words.list()?.into_iter().map(str::to_owned).collect();
        let producer_ids: Result<Vec<i64>, _> = words.list()?.into_iter().map(str::parse).collect();
        let filter = TransactionFilter {
            states,
            producer_ids: producer_ids?,
            duration_ms,
        };
        for listed in self.coordinator.list(&filter, self.now) {
            let (id, producer) = (listed.transactional_id, listed.producer_id);
            let state = listed.state.name();
            self.answer
                .insert(format!("listed {id} {producer} {state}"));
        }
        Ok(())
    }

    fn end_append(
        &mut self,
        id: &str,
        epoch: i32,
    ) -> Result<(PendingTransaction, EncodedTransaction)> {
        let append = self.appends.remove(&(id.to_owned(), epoch));
        append.with_context(|| format!("no append of {id} is under way"))
    }

    /// Producer ids are handed out in the order of transactional ids.
    fn tick(&mut self, fresh: i64) -> Result<()> {
        for producer_id in fresh.. {
            let out = self.coordinator.tick(self.now);
            let lacks_producer_id = out.effects.contains(&Effect::NeedProducerId);
            self.note(out)?;
            if !lacks_producer_id {
                break;
            }
            self.coordinator.supply(producer_id);
        }
        Ok(())
    }

    fn elect(&mut self, words: &mut Words) -> Result<()> {
        let epoch = words.number()?;
        for id in words.list()? {
            let append = self.appends.get(&(id.to_owned(), self.epoch));
            let encoded = append.context("nothing has landed")?.1.clone();
            self.store(id, encoded, None);
        }
        for planted in words.list()? {
            self.plant(planted)?;
        }
        let level = self.coordinator.cluster_version();
        self.epoch = epoch;
        self.coordinator = TransactionCoordinator::new(self.config, epoch, unlimited());
        self.coordinator.set_cluster_version(level);
        self.states.clear();
        for encoded in self.log.values() {
            let record = decode(encoded)?;
            if let Some(metadata) = &record.metadata {
                let id = record.transactional_id.clone();
                self.states.insert(id, metadata.clone());
            }
            self.coordinator.load(record);
        }
        let out = self.coordinator.finish_load(self.now);
        self.note(out)
    }

    /// Puts `ID:PRODUCER:EPOCH` into the log, or removes `ID:gone`.
    fn plant(&mut self, planted: &str) -> Result<()> {
        let mut words = Words(planted.split(':'));
        let id = words.text()?;
        self.appends.retain(|(other, _), _| other != id);
        if planted.ends_with(":gone") {
            self.log.remove(id);
            return Ok(());
        }
        let metadata = TransactionMetadata {
            producer: words.producer()?,
            previous_producer_id: -1,
            next_producer_id: -1,
            last_producer_epoch: -1,
            timeout_ms: PLANTED_TIMEOUT_MS,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            last_update_ms: self.now.wall_ms,
            start_ms: -1,
            client_version: ClientVersion::V0,
        };
        let record = TransactionRecord {
            transactional_id: id.to_owned(),
            metadata: Some(metadata),
        };
        let encoded = record.encode(self.coordinator.cluster_version());
        self.log.insert(id.to_owned(), encoded);
        Ok(())
    }

    fn store(&mut self, id: &str, encoded: EncodedTransaction, state: Option<TransactionMetadata>) {
        if encoded.value.is_none() {
            self.log.remove(id);
        } else {
            self.log.insert(id.to_owned(), encoded);
        }
        match state {
            Some(state) => self.states.insert(id.to_owned(), state),
            None => self.states.remove(id),
        };
    }

    fn note(&mut self, out: Outcome) -> Result<()> {
        for (token, reply) in out.replies {
            let with_next = |error: ErrorCode, next: Producer| {
                format!("{} {} {}", error.code(), next.id, next.epoch)
            };
            let reply = match reply {
                Reply::Init { error, producer } => with_next(error, producer),
                Reply::End { error, producer } if self.with_next.contains(&token) => {
                    with_next(error, producer)
                }
                Reply::AddPartitions(error) | Reply::End { error, .. } => error.code().to_string(),
                Reply::NeedsProducerId => bail!("a second producer id is asked for"),
            };
            self.answer.insert(format!("reply {token} {reply}"));
        }
        for append in out.appends {
            let encoded = append.record.encode(self.coordinator.cluster_version());
            let record = decode(&encoded)?;
            let id = record.transactional_id;
            let value = record.metadata.map_or("gone".to_owned(), |m| show(&m));
            self.answer.insert(format!("append {id} {value}"));
            let key = (id, self.epoch);
            let before = self.appends.insert(key, (append, encoded));
            ensure!(before.is_none(), "two appends of one id at once");
        }
        for effect in out.effects {
            let Effect::SendMarkers(markers) = effect else {
                continue;
            };
            let result = match markers.result {
                TransactionResult::Commit => "commit",
                TransactionResult::Abort => "abort",
            };
            self.answer.insert(format!(
                "markers {} {} {} {} {result} {} {}",
                markers.transactional_id,
                markers.producer.id,
                markers.producer.epoch,
                markers.coordinator_epoch,
                markers.version,
                names(&markers.partitions)
            ));
        }
        Ok(())
    }

    /// The state as DescribeTransactions has it, and the rest of the last record.
    fn state(&self, id: &str) -> Result<String> {
        let described = self.coordinator.describe(id);
        let state = self.states.get(id).cloned();
        let (Some(described), Some(mut state)) = (described, state) else {
            return Ok("unknown".to_owned());
        };
        ensure!(
            (described.state, described.producer, described.timeout_ms)
                == (state.state, state.producer, state.timeout_ms)
                && described.start_ms == state.start_ms,
            "{id} is described as {described:?}, and its last record is {state:?}"
        );
        state.partitions = described.partitions.into_iter().collect();
        Ok(format!("{} {}", show(&state), state.last_producer_epoch))
    }
}

/// Reads a record as Kafka does: without the header that keeps the producer's last epoch.
fn decode(encoded: &EncodedTransaction) -> Result<TransactionRecord> {
    let record = TransactionRecord::decode(&encoded.key, encoded.value.as_ref(), &[]);
    record.context("our own record is damaged")
}

fn show(state: &TransactionMetadata) -> String {
    let partitions: Vec<TopicPartition> = state.partitions.iter().cloned().collect();
    format!(
        "{} {} {} {} {} {} {} {} {} {}",
        state.producer.id,
        state.producer.epoch,
        state.previous_producer_id,
        state.next_producer_id,
        state.timeout_ms,
        state.state.name(),
        names(&partitions),
        state.last_update_ms,
        state.start_ms,
        state.client_version.level()
    )
}

fn names(partitions: &[TopicPartition]) -> String {
    if partitions.is_empty() {
        return "-".to_owned();
    }
    let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
    names.join(",")
}

fn main() -> Result<()> {
    let mut side = OurSide::new(0, 0, 0);
    let mut groups = groups::OurGroups::new(0);
    let mut modern = modern::OurModernGroups::new();
    let kind = std::env::args().nth(1);
    let mut out = stdout().lock();
    for command in stdin().lock().lines() {
        let command = command?;
        let answer = match kind.as_deref() {
            Some("groups") => groups.run(&command),
            Some("modern") => modern.run(&command),
            _ => side.run(&command),
        };
        let answer = answer.with_context(|| command.clone())?;
        writeln!(out, "{answer}")?;
        out.flush()?;
    }
    Ok(())
}
