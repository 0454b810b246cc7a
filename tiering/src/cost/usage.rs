//! The measurements of a cluster: the response of `/tier/usage`.

use std::collections::BTreeMap;
use std::ops::{AddAssign, Mul};

use minicbor::{Decode, Encode};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::budget::CheckBudget;
use super::format::FormatUsage;
use super::prices::PriceSheet;
use super::relay::RelayUsage;
use super::settings::CostSettings;

/// A [`ClusterUsage`], and the settings of the background work.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct MeasuredUsage {
    #[serde(flatten)]
    pub usage: ClusterUsage,
    pub checks: CheckBudget,
    pub relay: RelayUsage,
    /// By topic.
    #[doc(hidden)]
    pub formats: BTreeMap<String, FormatUsage>,
}

/// A flattened field cannot read the numbers that are the keys of a map.
impl<'de> Deserialize<'de> for MeasuredUsage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let checks = value
            .get("checks")
            .map(CheckBudget::deserialize)
            .transpose();
        let relay = value.get("relay").map(RelayUsage::deserialize).transpose();
        let formats = value.get("formats").map(BTreeMap::deserialize).transpose();
        Ok(Self {
            formats: formats.map_err(D::Error::custom)?.unwrap_or_default(),
            relay: relay.map_err(D::Error::custom)?.unwrap_or_default(),
            usage: ClusterUsage::deserialize(&value).map_err(D::Error::custom)?,
            checks: checks.map_err(D::Error::custom)?.unwrap_or_default(),
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterUsage {
    pub prices: PriceSheet,
    /// The scheme of the store's URL, and an address for Kafka clients.
    pub provider: String,
    pub bootstrap_server: String,
    /// For each broker that has responded: the seconds over which its rates are measured.
    pub periods: BTreeMap<i32, f64>,
    /// The reasons why the measurements are incomplete.
    pub missing: Vec<String>,
    pub topics: Vec<TopicUsage>,
    /// All requests since each broker's start, by their price class.
    pub put_requests: u64,
    pub get_requests: u64,
    #[serde(default)]
    pub failed_put_requests: u64,
    /// The bytes and requests of no topic: deleted topics, and the metadata in restore points.
    pub other_bytes: u64,
    pub other: Traffic,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TopicUsage {
    pub topic: String,
    pub settings: CostSettings,
    pub partitions: u64,
    pub replication_factor: u64,
    /// Of all replicas.
    pub local_bytes: u64,
    /// One copy of the log, over both tiers.
    pub log_bytes: u64,
    pub stored: StoredBytes,
    /// Bytes per second.
    pub ingest: f64,
    pub cross_zone: f64,
    pub log_traffic: Traffic,
    pub index_traffic: Traffic,
    pub restore_point_traffic: Traffic,
}

/// A topic's bytes in the bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredBytes {
    /// The number and the bytes of the log objects, by the binary logarithm of their size.
    pub logs: BTreeMap<u32, (u64, u64)>,
    /// The topic's share of bundles.
    pub bundled: u64,
    /// Side objects and manifest pages, which have the default class.
    pub indexes: u64,
    /// Tails, and released segments that a restore point keeps.
    pub restore_points: u64,
}

impl StoredBytes {
    pub fn add_log(&mut self, length: u64) {
        let (count, bytes) = self
            .logs
            .entry(length.checked_ilog2().unwrap_or(0))
            .or_default();
        (*count, *bytes) = (*count + 1, bytes.saturating_add(length));
    }

    /// Without those of restore points.
    pub fn remote_bytes(&self) -> u64 {
        self.logs
            .values()
            .map(|(_, bytes)| *bytes)
            .chain([self.bundled, self.indexes])
            .fold(0, u64::saturating_add)
    }
}

/// Requests to the store and their bytes: per second in a [`ClusterUsage`], and in all in a [`Meter`](crate::meter::Meter).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Traffic {
    #[n(0)]
    pub puts: f64,
    #[n(1)]
    pub gets: f64,
    #[n(2)]
    pub written_bytes: f64,
    #[n(3)]
    pub read_bytes: f64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.puts += other.puts;
        self.gets += other.gets;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
    }
}

impl Mul<f64> for Traffic {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            puts: self.puts * factor,
            gets: self.gets * factor,
            written_bytes: self.written_bytes * factor,
            read_bytes: self.read_bytes * factor,
        }
    }
}
