//! The budget of the background scrub and of the listings, and the schedule that follows from it.
//! The brokers keep this schedule, and `tier cost` prices it. Listings come first.

use std::iter::Sum;
use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};
use strandline_metadata::config::{BrokerConfig, keys};

use super::estimate::{GB, MONTH};
use super::prices::{ClassPrices, PriceSheet};

/// In dollars a month.
const MIN_BUDGET: f64 = 0.1;
const LISTING_SHARE: f64 = 0.5;
const MIN_LISTING_SECONDS: f64 = 3600.0;
const KEYS_PER_LISTING: f64 = 1000.0;
const MIN_BYTES_PER_SECOND: f64 = 1_048_576.0;

/// The size of a GET of the scrub.
pub const SCRUB_RANGE_BYTES: u64 = 8 << 20;
/// Each object counts as so many more bytes against the rate, for its request.
pub const SCRUB_OBJECT_BYTES: u64 = 64 << 10;

/// Remote segments, as far as the budget concerns them.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Archive {
    pub bytes: f64,
    objects: f64,
    /// A month.
    storage_dollars: f64,
    /// For reading every byte once.
    pub read_dollars: f64,
}

impl Archive {
    pub fn of(bytes: f64, segments: f64, class: ClassPrices) -> Self {
        let objects = 2.0 * segments;
        let gets = objects + (bytes / SCRUB_RANGE_BYTES as f64).floor();
        Self {
            bytes,
            objects,
            storage_dollars: bytes / GB * class.gb_month,
            read_dollars: gets / 1000.0 * class.get_per_1000 + bytes / GB * class.retrieval_gb,
        }
    }

    fn listing_dollars(self, prices: &PriceSheet) -> f64 {
        self.objects / KEYS_PER_LISTING * prices.put_per_1000 / 1000.0
    }

    fn combine(self, other: Self, sign: f64) -> Self {
        let sum = |own: f64, other: f64| (own + sign * other).max(0.0);
        Self {
            bytes: sum(self.bytes, other.bytes),
            objects: sum(self.objects, other.objects),
            storage_dollars: sum(self.storage_dollars, other.storage_dollars),
            read_dollars: sum(self.read_dollars, other.read_dollars),
        }
    }
}

impl Add for Archive {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, 1.0)
    }
}

impl Sub for Archive {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, -1.0)
    }
}

impl Sum for Archive {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}

/// The settings `strandline.remote.scrub.*`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CheckBudget {
    percent: f64,
    interval_ms: i64,
    bytes_per_second: i64,
    /// Otherwise the rate is only a limit.
    is_rate_set: bool,
}

impl Default for CheckBudget {
    fn default() -> Self {
        Self::of(&BrokerConfig::default())
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CheckSchedule {
    pub budget_dollars_per_month: f64,
    /// From one listing to the next.
    pub listing_seconds: f64,
    /// The duration of a pass of the scrub; `None` if the scrub is disabled.
    pub pass_seconds: Option<f64>,
    /// From the end of a pass to the start of the next.
    pub pause_seconds: f64,
    pub bytes_per_second: f64,
    /// The part of the budget that the listings leave.
    pub read_dollars_per_second: f64,
}

impl CheckBudget {
    pub fn of(config: &BrokerConfig) -> Self {
        const RATE: &str = "strandline.remote.scrub.bytes.per.second";
        let percent = config.get("strandline.remote.scrub.budget.percent");
        let sources = [&config.dynamic, &config.dynamic_default];
        Self {
            percent: percent
                .and_then(|text| text.trim().parse().ok())
                // `NaN` passes the range of a setting, as in Kafka, and JSON has no such number.
                .filter(|percent: &f64| !percent.is_nan())
                .unwrap_or(0.0),
            interval_ms: config.number_of(keys::STRANDLINE_REMOTE_SCRUB_INTERVAL_MS),
            bytes_per_second: config.number_of(keys::STRANDLINE_REMOTE_SCRUB_BYTES_PER_SECOND),
            is_rate_set: config.file.contains_key(RATE)
                || sources.iter().any(|source| source.contains_key(RATE)),
        }
    }

    pub fn schedule(&self, archive: Archive, prices: &PriceSheet) -> CheckSchedule {
        let budget = (archive.storage_dollars * self.percent / 100.0).max(MIN_BUDGET);
        let listing = archive.listing_dollars(prices);
        let listing_seconds = (listing / (budget * LISTING_SHARE) * MONTH).max(MIN_LISTING_SECONDS);
        let read_dollars_per_second = budget / MONTH - listing / listing_seconds;
        let interval = self.interval_ms.max(1) as f64 / 1000.0;
        let bytes = archive.bytes + archive.objects * SCRUB_OBJECT_BYTES as f64;
        let needed = if self.is_rate_set {
            f64::INFINITY
        } else {
            bytes / interval
        };
        let bytes_per_second = needed
            .max(MIN_BYTES_PER_SECOND)
            .min(self.bytes_per_second.max(1) as f64);
        let pass_seconds =
            (bytes / bytes_per_second).max(archive.read_dollars / read_dollars_per_second);
        CheckSchedule {
            budget_dollars_per_month: budget,
            listing_seconds,
            pass_seconds: (self.interval_ms > 0).then_some(pass_seconds),
            pause_seconds: (interval - pass_seconds).max(0.0),
            bytes_per_second,
            read_dollars_per_second,
        }
    }
}

impl CheckSchedule {
    /// The monthly cost of checking a part of the archive.
    pub(super) fn dollars(&self, part: Archive, prices: &PriceSheet) -> f64 {
        let period = self
            .pass_seconds
            .map_or(f64::INFINITY, |pass| pass + self.pause_seconds);
        MONTH * (part.listing_dollars(prices) / self.listing_seconds + part.read_dollars / period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: f64 = 86_400.0;

    /// The schedule, and its cost as a share of the storage bill.
    fn schedule(bytes: f64, segments: f64, class: &str) -> (CheckSchedule, f64) {
        let prices = PriceSheet::of_broker(&BrokerConfig::default()).unwrap();
        let archive = Archive::of(bytes, segments, prices.class(Some(class)));
        let schedule = CheckBudget::default().schedule(archive, &prices);
        (
            schedule,
            schedule.dollars(archive, &prices) / archive.storage_dollars,
        )
    }

    #[test]
    fn checks_cost_at_most_a_hundredth_of_the_storage_at_every_size_and_class() {
        for class in ["STANDARD", "STANDARD_IA", "GLACIER_IR"] {
            for bytes in [1e13, 1e14, 1e15] {
                for segment_bytes in [1e6, 1e7, 1e9] {
                    let (schedule, share) = schedule(bytes, bytes / segment_bytes, class);
                    assert!(
                        share > 0.0 && share < 0.010_001,
                        "{class} {bytes} {segment_bytes}: {schedule:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_percentage_that_is_no_number_survives_json() {
        let mut config = BrokerConfig::default();
        let key = "strandline.remote.scrub.budget.percent";
        config.file.insert(key.into(), "NaN".into());
        let budget = CheckBudget::of(&config);
        let json = serde_json::to_string(&budget).unwrap();
        assert_eq!(serde_json::from_str::<CheckBudget>(&json).unwrap(), budget);
    }

    /// "Background checks" in `docs/COST.md`.
    #[test]
    fn the_table_of_the_manual_is_the_schedule() {
        for (tebibytes, class, expected) in [
            (1.0, "STANDARD", "$0.24, 1 h, 12 days"),
            (70.0, "STANDARD", "$16.49, 1 h, 30 days"),
            (1.0, "GLACIER_IR", "$0.10, 1 h, 29 years"),
        ] {
            let (schedule, _) = schedule(tebibytes * 1024.0 * GB, tebibytes * 1024.0, class);
            let days = schedule.pass_seconds.unwrap() / DAY;
            let pass = if days < 365.0 {
                format!("{days:.0} days")
            } else {
                format!("{:.0} years", days / 365.0)
            };
            let found = format!(
                "${:.2}, {:.0} h, {pass}",
                schedule.budget_dollars_per_month,
                schedule.listing_seconds / 3600.0
            );
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn the_example_of_the_manual_is_read_within_its_retention_and_a_small_bucket_is_listed_hourly()
    {
        let (example, _) = schedule(77_760e9, 72_420.0, "STANDARD");
        assert!(example.pass_seconds < Some(30.01 * DAY), "{example:?}");
        let (small, _) = schedule(1e9, 1000.0, "STANDARD");
        assert!(
            small.listing_seconds <= 3600.0 && small.pass_seconds < Some(DAY),
            "{small:?}"
        );
    }
}
