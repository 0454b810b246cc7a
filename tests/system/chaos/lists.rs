//! Lists that transactions read and append to, and the anomalies that Kafka excludes. A list is a partition, its readers are
//! `read_committed`, and each value names its transaction. The anomalies have Adya's names, as in Elle:
//!
//! | anomaly | sign |
//! |---|---|
//! | G0, write cycle | transactions of one appender stand in a list in another order than the appender began them |
//! | G1a, aborted read | a reader finds a value of an aborted transaction |
//! | G1b, intermediate read | a reader finds a value before its transaction was asked to commit, or, at the end, a part of a transaction without the rest |
//! | G1c, circular information flow | a cycle of transactions: each is read by the next, or precedes the next of the same appender |
//!
//! Besides, readers miss no value, and a transaction commits its positions or leaves them as they were.
//!
//! Kafka (KIP-98) allows two kinds of cycles, which are no anomalies here:
//! * G0 between appenders. Nothing isolates writes: A may stand before B in one list, and behind B in another. With a reader in
//!   between, such a cycle is an anomaly: a reader that finds B's value has passed A's value before it, so both have ended.
//! * G-single and G2, which need a reader that does not find a value yet. Each partition gets its commit marker for itself, so a
//!   reader may find one part of a transaction earlier than another.
//!
//! All links of a cycle lead to a transaction that ends later, except where a reader found a value too early. The search for
//! cycles therefore begins at these values.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display, Formatter};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::appending::TOPIC;
use crate::copies::{Counts, Fate};
use crate::transactional_client::Positions;

/// Anomalies of one kind that are described.
const SHOWN: usize = 3;
/// Values found too early from which cycles are searched for.
const SEARCHED: usize = 100;
/// The moment of a commit that was never sent.
pub const NEVER: u64 = u64::MAX;

/// All values that are readable at the end, by partition and offset.
pub type Log = BTreeMap<(i32, i64), Value>;

/// A transaction: its appender, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub appender: i32,
    pub number: i32,
}

/// A transaction appends each value once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    pub transaction: Id,
    pub position: i32,
}

impl Value {
    /// Reads what `Display` wrote. Another text gives a value that no transaction has.
    pub fn parse(text: &[u8]) -> Self {
        let mut words = std::str::from_utf8(text).unwrap_or_default().split(':');
        let mut number = || words.next().and_then(|w| w.parse().ok()).unwrap_or(-1);
        let (appender, transaction, position) = (number(), number(), number());
        Self {
            transaction: Id {
                appender,
                number: transaction,
            },
            position,
        }
    }
}

impl Display for Id {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.appender, self.number)
    }
}

impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.transaction, self.position)
    }
}

/// The values that a reader found in a partition.
#[derive(Clone, Debug)]
pub struct Read {
    pub partition: i32,
    /// The position where the reader began.
    pub from: i64,
    /// Offsets and values, at least one.
    pub values: Vec<(i64, Value)>,
    /// The moment after the answer.
    pub moment: u64,
}

impl Read {
    /// The reader's next position.
    pub fn end(&self) -> i64 {
        self.values.last().map_or(self.from, |last| last.0 + 1)
    }

    /// The values that stand in the same place at the end of the history.
    fn again(&self, log: &Log) -> Vec<(i64, Value)> {
        let place = |offset: i64| (self.partition, offset);
        let there = log.range(place(self.from)..place(self.end()));
        let values = there.map(|((_, offset), value)| (*offset, *value));
        values.collect()
    }
}

/// A transaction, as its appender knows it.
#[derive(Clone, Debug)]
pub struct Transaction {
    pub id: Id,
    /// The partition of each value.
    pub appends: Vec<i32>,
    pub reads: Vec<Read>,
    pub fate: Fate,
    /// The moment before the commit was sent, or [`NEVER`].
    pub ends: u64,
}

/// The transactions of a history.
#[derive(Default)]
pub struct Lists {
    moments: AtomicU64,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// In the order of each appender.
    transactions: Vec<Transaction>,
    /// Commits without an answer.
    unanswered: usize,
    /// Wrong positions, in words.
    complaints: Vec<String>,
}

impl Lists {
    /// A number that is larger than those of all earlier moments.
    pub fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::AcqRel)
    }

    pub fn note(&self, transaction: Transaction) {
        let mut history = self.history.lock().expect("no holder panics");
        history.unanswered += usize::from(transaction.fate == Fate::Unknown);
        history.transactions.push(transaction);
    }

    /// Compares the committed positions of an appender with its transactions. Where the last commit got no answer, the
    /// positions decide its fate.
    pub fn settle(&self, appender: i32, positions: &Positions) {
        let mut history = self.history.lock().expect("no holder panics");
        let mut expected: Positions = positions.keys().map(|partition| (*partition, 0)).collect();
        let transactions = history.transactions.iter_mut();
        for transaction in transactions.filter(|t| t.id.appender == appender) {
            let Some(last) = transaction.reads.last() else {
                continue;
            };
            if transaction.fate == Fate::Unknown {
                let is_committed = positions.get(&last.partition) == Some(&last.end());
                transaction.fate = if is_committed {
                    Fate::Committed
                } else {
                    Fate::Aborted
                };
            }
            if transaction.fate == Fate::Committed {
                let reads = transaction.reads.iter();
                expected.extend(reads.map(|read| (read.partition, read.end())));
            }
        }
        if expected != *positions {
            history.complaints.push(format!(
                "{TOPIC}: appender {appender} committed the positions {expected:?}, and its group has {positions:?}"
            ));
        }
    }

    /// Compares the transactions with all that a reader finds at the end; gives the anomalies in words.
    pub fn check(&self, log: &Log) -> Vec<String> {
        let history = self.history.lock().expect("no holder panics");
        let mut found = history.complaints.clone();
        found.truncate(SHOWN);
        found.extend(anomalies(&history.transactions, log));
        found
    }

    /// Also gives the number of values that transactions have read.
    pub fn count(&self) -> (Counts, usize) {
        let history = self.history.lock().expect("no holder panics");
        let fates = history.transactions.iter().map(|t| t.fate);
        let reads = history.transactions.iter().flat_map(|t| &t.reads);
        let values = reads.map(|read| read.values.len()).sum();
        (Counts::new(fates, history.unanswered), values)
    }
}

fn anomalies(transactions: &[Transaction], log: &Log) -> Vec<String> {
    let kinds = [
        early(transactions, log),
        torn(transactions, log),
        misread(transactions, log),
        reordered(log),
    ];
    let mut found = Vec::new();
    for kind in kinds {
        found.extend(kind.into_iter().take(SHOWN));
    }
    let is_useful = |t: &Transaction| t.fate == Fate::Committed && !t.reads.is_empty();
    if !transactions.iter().any(is_useful) {
        found.push(format!("{TOPIC}: no transaction has read and committed"));
    }
    found
}

/// Values of one appender that are not in the order in which the appender sent them.
fn reordered(log: &Log) -> Vec<String> {
    let mut found = Vec::new();
    let mut last: BTreeMap<(i32, i32), (i64, Value)> = BTreeMap::new();
    for ((partition, offset), value) in log {
        let list = (*partition, value.transaction.appender);
        if let Some((before, earlier)) = last.insert(list, (*offset, *value))
            && earlier >= *value
        {
            found.push(format!(
                "G0: {TOPIC}-{partition} has value {earlier} at offset {before} and value {value} at offset {offset}"
            ));
        }
    }
    found
}

/// Transactions that were committed and are not readable as a whole at the end, and aborted ones that are readable.
fn torn(transactions: &[Transaction], log: &Log) -> Vec<String> {
    // Partition, position and offset.
    let mut values: BTreeMap<Id, Vec<(i32, i32, i64)>> = BTreeMap::new();
    for ((partition, offset), value) in log {
        let of_transaction = values.entry(value.transaction).or_default();
        of_transaction.push((*partition, value.position, *offset));
    }
    let mut found = Vec::new();
    for transaction in transactions {
        let (id, fate) = (transaction.id, transaction.fate);
        let there = values.remove(&id).unwrap_or_default();
        let mut whole: Vec<(i32, i32)> = transaction.appends.iter().copied().zip(0..).collect();
        whole.sort_unstable();
        let found_values = there.iter().map(|(p, position, _)| (*p, *position));
        let is_whole = found_values.eq(whole);
        let (is_right, anomaly) = match fate {
            Fate::Committed if there.is_empty() => (false, "lost"),
            Fate::Committed => (is_whole, "G1b"),
            Fate::Aborted => (there.is_empty(), "G1a"),
            Fate::Unknown => (is_whole || there.is_empty(), "G1b"),
        };
        if !is_right {
            let places = there.iter().map(|(partition, position, offset)| {
                format!("{position} ({TOPIC}-{partition}, offset {offset})")
            });
            let places: Vec<String> = places.collect();
            found.push(format!(
                "{anomaly}: {fate:?} transaction {id} appended {} values; of these, readers find [{}]",
                transaction.appends.len(),
                places.join(", ")
            ));
        }
    }
    let unknown = values.keys();
    found.extend(unknown.map(|id| format!("{TOPIC}: nobody sent transaction {id}")));
    found
}

/// Values that a transaction has read and that are gone at the end, and values that a transaction has missed.
fn misread(transactions: &[Transaction], log: &Log) -> Vec<String> {
    let fates: BTreeMap<Id, Fate> = transactions.iter().map(|t| (t.id, t.fate)).collect();
    let mut found = Vec::new();
    for (id, read) in reads(transactions) {
        let (partition, again) = (read.partition, read.again(log));
        if let Some((offset, value)) = read.values.iter().find(|v| !again.contains(v)) {
            let anomaly = match fates.get(&value.transaction) {
                Some(Fate::Aborted) => "G1a",
                _ => "changed",
            };
            found.push(format!(
                "{anomaly}: transaction {id} read value {value} in {TOPIC}-{partition} at offset {offset}; at the end it is gone"
            ));
        }
        if let Some((offset, value)) = again.iter().find(|v| !read.values.contains(v)) {
            found.push(format!(
                "missed: transaction {id} read {TOPIC}-{partition} from offset {} to {} without value {value} at offset {offset}",
                read.from,
                read.end()
            ));
        }
    }
    found
}

fn reads(transactions: &[Transaction]) -> impl Iterator<Item = (Id, &Read)> {
    let all = transactions.iter();
    all.flat_map(|t| t.reads.iter().map(move |read| (t.id, read)))
}

/// Information that goes from one transaction to another.
#[derive(Clone, Copy)]
struct Link {
    from: Id,
    to: Id,
    /// Partition and offset of a value that was read; `None` between neighbours of one appender.
    read: Option<(i32, i64)>,
}

impl Display for Link {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { from, to, read } = self;
        match read {
            Some((partition, offset)) => write!(
                f,
                "{from} is read by {to} in {TOPIC}-{partition} at offset {offset}"
            ),
            None => write!(f, "{from} precedes {to}"),
        }
    }
}

type Links = BTreeMap<Id, Vec<Link>>;

/// Values that were read before their transaction was asked to commit, and the cycles that these close.
fn early(transactions: &[Transaction], log: &Log) -> Vec<String> {
    let ends: BTreeMap<Id, u64> = transactions.iter().map(|t| (t.id, t.ends)).collect();
    let mut links = Links::new();
    for transaction in transactions {
        let to = transaction.id;
        let from = Id {
            number: to.number - 1,
            ..to
        };
        let link = Link {
            from,
            to,
            read: None,
        };
        links.entry(from).or_default().push(link);
    }
    let mut early = Vec::new();
    for (to, read) in reads(transactions) {
        for (offset, value) in read.again(log) {
            let link = Link {
                from: value.transaction,
                to,
                read: Some((read.partition, offset)),
            };
            links.entry(link.from).or_default().push(link);
            if ends.get(&link.from).is_some_and(|end| *end > read.moment) {
                early.push(link);
            }
        }
    }
    let suspects = early.into_iter().take(SEARCHED);
    let mut ways: Vec<(Link, Option<Vec<Link>>)> = suspects
        .map(|link| (link, way(&links, link.to, link.from)))
        .collect();
    // Short cycles first, and values that close no cycle last.
    ways.sort_by_key(|(_, way)| way.as_ref().map_or(usize::MAX, Vec::len));
    let described = ways.into_iter().take(SHOWN).map(|(link, way)| match way {
        Some(way) => {
            let cycle = std::iter::once(link).chain(way);
            let cycle: Vec<String> = cycle.map(|link| link.to_string()).collect();
            format!("G1c: a cycle of transactions: {}", cycle.join("; "))
        }
        None => format!("G1b: {link}, before {} was asked to commit", link.from),
    });
    described.collect()
}

/// The shortest way from one transaction to another.
fn way(links: &Links, from: Id, to: Id) -> Option<Vec<Link>> {
    // The link by which each transaction was reached first.
    let mut reached: BTreeMap<Id, Link> = BTreeMap::new();
    let mut waiting = VecDeque::from([from]);
    while let Some(at) = waiting.pop_front() {
        if at == to {
            let (mut way, mut at) = (Vec::new(), to);
            while at != from {
                let link = reached[&at];
                way.push(link);
                at = link.from;
            }
            way.reverse();
            return Some(way);
        }
        for link in links.get(&at).into_iter().flatten() {
            if let Entry::Vacant(place) = reached.entry(link.to) {
                place.insert(*link);
                waiting.push_back(link.to);
            }
        }
    }
    None
}

#[cfg(test)]
#[path = "lists_tests.rs"]
mod tests;
