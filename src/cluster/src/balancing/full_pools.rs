//! The pools that are full, each with its largest user, as brokers report them.
//!
//! A full pool does not change the cluster's health. The limit does its job, and no replica is
//! missing. If the health changed, one client could block every script that waits for a healthy
//! cluster, and with it the restart that raises the limit.

use std::fmt::{self, Display, Write};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_node::limits::pool::{PoolUnit, PoolUsage};

use super::report::Reports;

/// A client chooses its name, so a report has only this many characters of it.
const MAX_NAME_CHARACTERS: usize = 256;
const BYTES: &str = "bytes";

/// The pools of the whole cluster.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterPools {
    pub full: Vec<FullPool>,
    /// Brokers whose pools are unknown: they are down, do not respond, or run release 0.1.3 or
    /// older.
    pub unreported: Vec<i32>,
}

/// A pool for which clients wait, or by which they are rejected.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullPool {
    #[n(0)]
    pub broker: i32,
    /// The label `pool` of the metrics.
    #[n(1)]
    pub pool: String,
    /// The setting that raises the limit.
    #[n(2)]
    pub setting: Option<String>,
    /// `bytes` or `slots`.
    #[n(3)]
    pub unit: String,
    #[n(4)]
    pub used: u64,
    #[n(5)]
    pub limit: u64,
    #[n(6)]
    pub waiting: u64,
    /// Text from outside. Absent if no user stands out, or if the pool does not know its users.
    #[n(7)]
    pub largest_user: Option<String>,
    #[n(8)]
    pub used_by_largest_user: Option<u64>,
}

impl ClusterPools {
    pub(super) fn of(image: &ClusterImage, reports: &Reports) -> Self {
        let mut pools = Self::default();
        for id in image.brokers.keys() {
            let report = reports.get(id).and_then(|report| report.as_ref().ok());
            match report.and_then(|report| report.full_pools.as_ref()) {
                Some(full) => pools.full.extend_from_slice(full),
                None => pools.unreported.push(id.0),
            }
        }
        pools
    }
}

impl FullPool {
    pub(super) fn of(broker: i32, usage: &PoolUsage) -> Self {
        let largest = usage.largest_user.as_ref().filter(|_| !usage.has_drained());
        let unit = match usage.unit {
            PoolUnit::Bytes => BYTES,
            PoolUnit::Slots => "slots",
        };
        Self {
            broker,
            pool: usage.name.to_owned(),
            setting: usage.setting.map(str::to_owned),
            unit: unit.to_owned(),
            used: usage.used as u64,
            limit: usage.limit as u64,
            waiting: usage.waiting as u64,
            largest_user: usage
                .dominant_user()
                .map(|name| name.chars().take(MAX_NAME_CHARACTERS).collect()),
            used_by_largest_user: largest.map(|(_, used)| *used as u64),
        }
    }

    fn amount(&self, amount: u64) -> String {
        match amount {
            _ if self.unit != BYTES => amount.to_string(),
            ..0x10_0000 => format!("{:.1} KiB", amount as f64 / 1024.0),
            _ => format!("{:.1} MiB", amount as f64 / 1024.0 / 1024.0),
        }
    }
}

/// One line that is safe for a terminal. The client's name comes last, so that no name can imitate
/// another part.
impl Display for FullPool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = format!("broker {}, pool {}", self.broker, self.pool);
        if let Some(setting) = &self.setting {
            write!(line, " ({setting})")?;
        }
        let used = self.amount(self.used);
        write!(line, ": {used} of {} in use", self.amount(self.limit))?;
        if self.waiting > 0 {
            write!(line, ", {} waiting", self.waiting)?;
        }
        if let (Some(name), Some(used)) = (&self.largest_user, self.used_by_largest_user) {
            write!(line, "; the largest user has {}: {name}", self.amount(used))?;
        } else if self.used_by_largest_user.is_some() {
            line += "; no single user stands out";
        }
        line.chars().try_for_each(|character| match character {
            '"' | '\'' => formatter.write_char(character),
            _ => write!(formatter, "{}", character.escape_debug()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_that_remains_after_a_leak_is_not_named() {
        let mut usage = PoolUsage::new("test", PoolUnit::Slots, 3, 600);
        usage.largest_user = Some(("shop".to_owned(), 3));
        let line = FullPool::of(1, &usage).to_string();
        assert!(line.ends_with("3 of 600 in use"), "{line}");
    }

    #[test]
    fn a_user_with_a_small_part_of_a_pool_is_not_named() {
        for (amount, waiting, end) in [
            (Some(31), 0, "the largest user has 31: shop"),
            (Some(30), 0, "no single user stands out"),
            (Some(31), 90, "no single user stands out"),
            (None, 0, "90 of 90 in use"),
        ] {
            let mut usage = PoolUsage::new("test", PoolUnit::Slots, 90, 90);
            usage.waiting = waiting;
            usage.largest_user = amount.map(|amount| ("shop".to_owned(), amount));
            let line = FullPool::of(1, &usage).to_string();
            assert!(line.ends_with(end), "{line}");
        }
    }
}
