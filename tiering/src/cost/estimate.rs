//! Prices one topic under its own settings or others.
//!
//! The *projected* size is the one after a year at the measured rate, within the retention. Other settings
//! change the present size in the same ratio as the projected one. A month's requests are priced together
//! with the mean size during that month.

use serde::Serialize;

use super::budget::{Archive, CheckBudget};
use super::format::FormatEffect;
use super::prices::{ClassPrices, PriceSheet};
use super::relay::RelayEffect;
use super::settings::CostSettings;
use super::usage::{TopicUsage, Traffic};
use crate::upload::PART_BYTES;

const DAY: f64 = 86_400.0;
const YEAR: f64 = 365.0 * DAY;
pub(super) const MONTH: f64 = YEAR / 12.0;
/// The clouds bill 2³⁰ bytes as a GB.
pub(super) const GB: f64 = (1 << 30) as f64;

/// US dollars a month.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Dollars {
    pub local_disk: f64,
    pub remote_storage: f64,
    /// With retrieval fees, the scrub and the listings.
    pub requests: f64,
    pub restore_points: f64,
    pub cross_zone: f64,
}

impl Dollars {
    pub fn parts(&self) -> [f64; 5] {
        [
            self.local_disk,
            self.remote_storage,
            self.requests,
            self.restore_points,
            self.cross_zone,
        ]
    }

    pub fn total(&self) -> f64 {
        self.parts().iter().sum()
    }
}

/// In bytes: one copy of the log as plain segments, all local replicas, and the bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    log: f64,
    pub local: f64,
    pub remote: f64,
}

pub(super) struct Estimate<'a> {
    pub usage: &'a TopicUsage,
    pub settings: &'a CostSettings,
    pub prices: &'a PriceSheet,
    pub checks: &'a CheckBudget,
    /// The other topics, which share the budget of the checks.
    pub others: Archive,
    pub relay: RelayEffect,
    pub format: FormatEffect,
}

/// `None` if `whole` is zero.
fn ratio(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| part / whole)
}

pub(super) fn request_dollars(traffic: Traffic, class: ClassPrices) -> f64 {
    MONTH
        * ((traffic.puts * class.put_per_1000 + traffic.gets * class.get_per_1000) / 1000.0
            + traffic.read_bytes / GB * class.retrieval_gb)
}

impl Estimate<'_> {
    pub fn projected(&self) -> Sizes {
        let Self {
            usage, settings, ..
        } = *self;
        let partitions = usage.partitions as f64;
        let share = self.format.share;
        let kept = |ms: i64, bytes: i64, share: f64| {
            [(ms, self.rate() / 1000.0), (bytes, partitions / share)]
                .into_iter()
                .filter(|(limit, _)| *limit >= 0)
                .map(|(limit, unit)| limit as f64 * unit)
                .fold(f64::INFINITY, f64::min)
        };
        let grown = self.log_bytes() + self.growth() * YEAR;
        // Retention deletes whole segments.
        let active = self.segment_bytes() * partitions / 2.0;
        let log = if settings.expires {
            grown.min(kept(settings.retention_ms, settings.retention_bytes, share) + active)
        } else {
            grown
        };
        let or = |local, total| if local == -2 { total } else { local };
        let local = kept(
            or(settings.local_retention_ms, settings.retention_ms),
            or(settings.local_retention_bytes, settings.retention_bytes),
            1.0,
        ) + active;
        let (local, remote) = if settings.is_tiered {
            (local.min(log), log * share)
        } else {
            (log, 0.0)
        };
        Sizes {
            log,
            local: local * usage.replication_factor as f64,
            remote,
        }
    }

    /// The measured sizes, if the settings are the topic's own.
    pub fn present(&self) -> Sizes {
        let usage = self.usage;
        let (own, new) = (
            Self {
                settings: &usage.settings,
                format: self.format.own(),
                ..*self
            }
            .projected(),
            self.projected(),
        );
        let scaled = |bytes: f64, new, own| bytes * ratio(new, own).unwrap_or(1.0);
        let log = scaled(self.log_bytes(), new.log, own.log);
        let stored = self.format.remote_bytes(usage.stored.remote_bytes() as f64);
        let all_local = log * usage.replication_factor as f64;
        let local = scaled(usage.local_bytes as f64, new.local, own.local)
            .min(all_local.max(usage.local_bytes as f64));
        match (usage.settings.is_tiered, self.settings.is_tiered) {
            (true, false) => Sizes {
                log,
                local: all_local,
                remote: 0.0,
            },
            (false, true) => Sizes {
                log,
                local,
                remote: log * self.format.share,
            },
            _ => Sizes {
                log,
                local,
                remote: if own.remote > 0.0 {
                    scaled(stored, new.log, own.log)
                } else {
                    stored
                },
            },
        }
    }

    /// The mean sizes during the next month.
    pub fn next_month(&self) -> Sizes {
        let now = self.present();
        let projected = self.projected();
        let mean = |now: f64, projected: f64, copies: f64| {
            let added = self.growth() * MONTH * copies;
            let kept = (projected - now).min(added).max(0.0);
            now + kept - ratio(kept * kept, 2.0 * added).unwrap_or(0.0)
        };
        Sizes {
            log: mean(now.log, projected.log, 1.0),
            local: mean(
                now.local,
                projected.local,
                self.usage.replication_factor as f64,
            ),
            remote: mean(now.remote, projected.remote, self.format.share),
        }
    }

    pub fn archive(&self, sizes: Sizes) -> Archive {
        let stored = &self.usage.stored;
        let plain: f64 = stored.logs.values().map(|(count, _)| *count as f64).sum();
        let segments_of = |bytes| ratio(bytes, self.segment_bytes()).unwrap_or(0.0);
        let segments = match ratio(sizes.remote, stored.remote_bytes() as f64) {
            Some(scale) => scale * (plain + segments_of(stored.bundled as f64)),
            None => segments_of(sizes.remote),
        };
        Archive::of(
            sizes.remote,
            segments,
            self.prices.class(self.settings.storage_class.as_deref()),
        )
    }

    pub fn dollars(&self, sizes: Sizes) -> Dollars {
        let Self {
            usage,
            settings,
            prices,
            ..
        } = *self;
        let archive = self.archive(sizes);
        let checks = self
            .checks
            .schedule(self.others + archive, prices)
            .dollars(archive, prices);
        let (class, default) = (
            prices.class(settings.storage_class.as_deref()),
            prices.class(None),
        );
        let (logs, indexes) = self.traffic();
        // Restore points hold the part of the log that has no remote segments.
        let tails = match (usage.settings.is_tiered, settings.is_tiered) {
            (_, false)
                if (usage.restore_point_traffic.puts > 0.0 || usage.stored.restore_points > 0)
                    && (usage.settings.is_tiered || sizes.log as u64 != usage.log_bytes) =>
            {
                sizes.log
            }
            (false, true) => (usage.stored.restore_points as f64)
                .min(self.segment_bytes() * usage.partitions as f64),
            _ => usage.stored.restore_points as f64,
        };
        Dollars {
            local_disk: sizes.local / GB * prices.disk_gb_month,
            remote_storage: sizes.remote * self.price_of_a_byte(class),
            requests: request_dollars(logs, class)
                + request_dollars(indexes, default)
                + request_dollars(self.relay.requests, default)
                + checks,
            restore_points: tails / GB * default.gb_month
                + request_dollars(usage.restore_point_traffic, default),
            cross_zone: self.cross_zone((usage.cross_zone - self.relay.saved).max(0.0)),
        }
    }

    /// After the price of the relay's requests.
    pub fn relay_saving(&self) -> f64 {
        self.cross_zone(self.relay.saved.min(self.usage.cross_zone))
            - request_dollars(self.relay.requests, self.prices.class(None))
    }

    fn cross_zone(&self, bytes_per_second: f64) -> f64 {
        bytes_per_second * MONTH / GB * 2.0 * self.prices.cross_zone_gb
    }

    /// The cost on a cluster without a bucket.
    pub fn without_tiering(&self) -> f64 {
        let sizes = self.next_month();
        let local = sizes
            .local
            .max(sizes.log * self.usage.replication_factor as f64);
        let dollars = self.dollars(Sizes { local, ..sizes });
        dollars.local_disk + self.cross_zone(self.usage.cross_zone)
    }

    fn log_bytes(&self) -> f64 {
        self.usage.log_bytes as f64 + self.format.saved_bytes
    }

    /// The bytes per second by which the log grows, before retention.
    fn growth(&self) -> f64 {
        if self.settings.is_compacted {
            0.0
        } else {
            self.usage.ingest
        }
    }

    /// The bytes per second at which the log was written: at least the rate that explains its size.
    fn rate(&self) -> f64 {
        let own = &self.usage.settings;
        let seconds = if own.expires && own.retention_ms >= 0 {
            own.retention_ms.max(1000) as f64 / 1000.0
        } else {
            YEAR
        };
        self.usage
            .ingest
            .max(ratio(self.log_bytes(), seconds).unwrap_or(0.0))
    }

    fn segment_bytes(&self) -> f64 {
        let by_time = ratio(
            self.rate() * self.settings.roll_ms() as f64 / 1000.0,
            self.usage.partitions as f64,
        );
        by_time
            .unwrap_or(0.0)
            .min(self.settings.segment_bytes as f64)
    }

    /// The requests for log objects, and for the others.
    fn traffic(&self) -> (Traffic, Traffic) {
        let (segments, log_puts) = self.uploads();
        match (self.usage.settings.is_tiered, self.settings.is_tiered) {
            (true, false) => Default::default(),
            (false, true) => {
                let each = Traffic {
                    puts: segments,
                    gets: segments,
                    ..Traffic::default()
                };
                (
                    Traffic {
                        puts: log_puts,
                        ..each
                    },
                    each,
                )
            }
            _ => {
                let (own_segments, own_puts) = Self {
                    settings: &self.usage.settings,
                    ..*self
                }
                .uploads();
                let logs = self.usage.log_traffic;
                (
                    Traffic {
                        puts: logs.puts * ratio(log_puts, own_puts).unwrap_or(1.0),
                        ..logs
                    },
                    self.usage.index_traffic * ratio(segments, own_segments).unwrap_or(1.0),
                )
            }
        }
    }

    /// Per second: the segments, and the PUTs of their log objects.
    fn uploads(&self) -> (f64, f64) {
        let segments = ratio(self.rate(), self.segment_bytes()).unwrap_or(0.0);
        (segments, segments + self.rate() / PART_BYTES as f64)
    }

    /// With the class's minimum size and minimum duration.
    fn price_of_a_byte(&self, class: ClassPrices) -> f64 {
        let mut stored = self.usage.stored.clone();
        if stored.remote_bytes() == 0 {
            stored.add_log(self.segment_bytes() as u64);
        }
        let objects: f64 = stored.logs.values().map(|(count, _)| *count as f64).sum();
        let billed: f64 = stored
            .logs
            .values()
            .map(|(count, bytes)| (*bytes as f64).max(*count as f64 * class.minimum_object_bytes))
            .sum();
        // Compaction and merges write bytes again, and shorten the life of each object.
        let written = if self.settings.is_compacted {
            0.0
        } else {
            self.rate() * self.format.share
        }
        .max(self.usage.log_traffic.written_bytes);
        let early_deletion = ratio(written * class.minimum_days * DAY, self.projected().remote)
            .unwrap_or(0.0)
            .max(1.0);
        let dollars = ((billed + stored.bundled as f64) * early_deletion * class.gb_month
            + stored.indexes as f64 * self.prices.bucket_gb_month)
            / GB
            + objects / 1000.0 * class.objects_per_1000_month;
        ratio(dollars, stored.remote_bytes() as f64).unwrap_or(0.0)
    }
}
