//! The transactions of a history as their copiers know them, and the anomalies that their output may not have: transactions that are
//! torn, lost, doubled or reordered, and aborted ones that a `read_committed` reader sees.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;

use crate::transactional::PARTITIONS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Committed,
    Aborted,
    /// The commit was not answered.
    Unknown,
}

/// A transaction, as its copier knows it.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub copier: i32,
    pub id: u32,
    pub numbers: Vec<i64>,
    pub fate: Fate,
}

/// A record of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    pub partition: i32,
    pub copier: i32,
    pub attempt: u32,
    pub number: i64,
}

/// How many transactions were committed, how many aborted, and how many commits got no answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub committed: usize,
    pub aborted: usize,
    pub unknown: usize,
}

impl Counts {
    /// `unanswered` commits are counted even where their fate became known later.
    pub fn new(fates: impl Iterator<Item = Fate>, unanswered: usize) -> Self {
        let mut counts = Self {
            unknown: unanswered,
            ..Self::default()
        };
        for fate in fates {
            match fate {
                Fate::Committed => counts.committed += 1,
                Fate::Aborted => counts.aborted += 1,
                Fate::Unknown => {}
            }
        }
        counts
    }
}

/// The transactions of a history, in the order of each copier.
#[derive(Default)]
pub struct Copies {
    attempts: Mutex<Vec<Attempt>>,
    unanswered: Mutex<usize>,
}

impl Copies {
    pub fn note(&self, attempt: Attempt) {
        if attempt.fate == Fate::Unknown {
            *self.unanswered.lock().expect("no holder panics") += 1;
        }
        let mut attempts = self.attempts.lock().expect("no holder panics");
        attempts.push(attempt);
    }

    /// The committed position decides the fate of a commit that got no answer.
    pub fn settle(&self, copier: i32, position: i64) {
        let mut attempts = self.attempts.lock().expect("no holder panics");
        for attempt in attempts.iter_mut().filter(|a| a.copier == copier) {
            if attempt.fate == Fate::Unknown {
                let is_committed = attempt.numbers.last().is_some_and(|last| *last < position);
                attempt.fate = if is_committed {
                    Fate::Committed
                } else {
                    Fate::Aborted
                };
            }
        }
    }

    /// Compares the transactions with all that a `read_committed` reader sees; gives the anomalies in words.
    pub fn check(&self, log: &[Copied]) -> Vec<String> {
        anomalies(&self.attempts.lock().expect("no holder panics"), log)
    }

    pub fn count(&self) -> Counts {
        let attempts = self.attempts.lock().expect("no holder panics");
        let unanswered = *self.unanswered.lock().expect("no holder panics");
        Counts::new(attempts.iter().map(|a| a.fate), unanswered)
    }
}

fn anomalies(attempts: &[Attempt], log: &[Copied]) -> Vec<String> {
    let mut found = Vec::new();
    let mut counts: HashMap<(i32, u32, i64), BTreeMap<i32, u32>> = HashMap::new();
    let mut last: HashMap<(i32, i32), Copied> = HashMap::new();
    for copied in log {
        let id = (copied.copier, copied.attempt, copied.number);
        let of_partitions = counts.entry(id).or_default();
        *of_partitions.entry(copied.partition).or_default() += 1;
        if let Some(before) = last.insert((copied.partition, copied.copier), *copied)
            && before.number >= copied.number
        {
            found.push(format!("doubled or reordered: {before:?}, then {copied:?}"));
        }
    }
    let once: BTreeMap<i32, u32> = (0..PARTITIONS).map(|p| (p, 1)).collect();
    // The next number that each copier has to commit.
    let mut next: HashMap<i32, i64> = HashMap::new();
    for attempt in attempts {
        let (copier, id, fate) = (attempt.copier, attempt.id, attempt.fate);
        for number in &attempt.numbers {
            let seen = counts.remove(&(copier, id, *number)).unwrap_or_default();
            let is_right = match fate {
                Fate::Committed => seen == once,
                Fate::Aborted => seen.is_empty(),
                Fate::Unknown => seen == once || seen.is_empty(),
            };
            if !is_right {
                found.push(format!(
                    "{fate:?} transaction {id} of copier {copier}: number {number} is in partitions {seen:?}"
                ));
            }
            if fate == Fate::Committed {
                let wanted = next.entry(copier).or_default();
                if number != wanted {
                    found.push(format!(
                        "copier {copier} commits {number} in the place of {wanted}"
                    ));
                }
                *wanted = number + 1;
            }
        }
    }
    found.extend(counts.keys().map(|id| format!("never sent: {id:?}")));
    if next.is_empty() {
        found.push("no transaction was committed".into());
    }
    let all = found.len();
    found.truncate(10);
    if all > found.len() {
        found.push(format!("{all} anomalies of transactions in all"));
    }
    found
}

#[cfg(test)]
#[path = "copies_tests.rs"]
mod tests;
