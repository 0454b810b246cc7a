//! Tells how long an outage of the store each log directory can last at its current write rate.
//!
//! The measurements have a loop of their own, because an eviction may wait for the store.

use std::sync::Arc;
use std::time::{Duration, Instant};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::runtime::clock::monotonic;
use strandline_replica::partition::{Partition, PartitionManager};
use strandline_tiering::machine::{GrowthSample, LogGrowth};

use crate::eviction::MeasuredDisk;
use crate::{RemoteLogManager, Tier};

/// The pause between measurements doubles from the first to the second of these.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(10);
/// An older measurement is not shown: the disk may hang.
const MAX_AGE: Duration = Duration::from_secs(30);
/// The current write rate is the mean of this time.
const RATE_WINDOW_MS: i64 = 60_000;

/// How long an outage of the store one log directory can last.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OutageTolerance {
    #[n(0)]
    pub broker: i32,
    #[n(1)]
    pub directory: String,
    /// Until writes are rejected. `None` if the time is unknown or unlimited.
    #[n(2)]
    pub seconds: Option<u64>,
    /// The logs on the file system would not grow.
    #[n(3)]
    pub is_unlimited: bool,
    /// Above the reserve, with the disk cache. `None` without a recent measurement, 0 while the directory is full.
    #[n(4)]
    pub free_bytes: Option<u64>,
    /// Of all log directories on the file system. `None` if it is unknown.
    #[n(5)]
    pub write_bytes_per_second: Option<u64>,
    /// The uploaded segments that an outage may evict. `None` if the settings do not allow that.
    #[n(6)]
    pub evictable_bytes: Option<u64>,
    /// The reason why nothing would be evicted, although the settings allow it.
    #[n(7)]
    pub obstacle: Option<String>,
}

impl OutageTolerance {
    /// Takes the evictable bytes out of the estimate.
    pub fn note_obstacle(&mut self, obstacle: String) {
        if self.evictable_bytes.is_some() {
            self.evictable_bytes = Some(0);
            self.obstacle.get_or_insert(obstacle);
            self.estimate();
        }
    }

    fn estimate(&mut self) {
        self.seconds = match (self.free_bytes, self.write_bytes_per_second) {
            // A full directory has no write rate, because it rejects writes.
            (Some(0), _) => Some(0),
            (Some(free_bytes), Some(rate)) => free_bytes
                .saturating_add(self.evictable_bytes.unwrap_or(0))
                .checked_div(rate),
            _ => None,
        };
        self.is_unlimited = self.seconds.is_none()
            && self.free_bytes.is_some()
            && self.write_bytes_per_second == Some(0);
    }
}

/// The latest measurement of one log directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskForecast {
    at: Instant,
    device: u64,
    has_tiered_logs: bool,
    free_bytes: u64,
    /// `None` if the settings allow no eviction during an outage.
    evictable_bytes: Option<u64>,
    write_bytes_per_second: Option<u64>,
    /// Since the measurement before.
    latest_bytes_per_second: Option<u64>,
}

/// The local bytes of the sealed segments whose uploads are committed.
fn uploaded_bytes(partition: &Partition, image: &ClusterImage) -> u64 {
    let view = partition.view();
    let log = image.remote_log(partition.id());
    let end_offset = log.map_or(0, |log| log.covered_until(view.local_log_start_offset));
    let pairs = view.segments.iter().zip(view.segments.iter().skip(1));
    let uploaded = pairs.take_while(|(_, next)| next.base_offset <= end_offset);
    uploaded.map(|(segment, _)| segment.bytes()).sum()
}

impl RemoteLogManager {
    /// Returns when the directory has failed.
    pub(crate) async fn forecast_disk(&self, directory: usize) {
        let log_dirs = &self.partitions.log_dirs;
        let mut growth = LogGrowth::default();
        let mut pause = FIRST_INTERVAL;
        while !log_dirs.is_failed(directory) {
            if let Some(measured) = self.measure_disk(directory).await {
                let disk = measured.disk;
                growth.add(GrowthSample {
                    at: monotonic(),
                    tiered_appended_bytes: log_dirs.health.tiered_appended_bytes(directory),
                    untiered_bytes: disk.log_bytes.saturating_sub(disk.tiered_bytes),
                });
                let forecast = self.forecast_of(&measured, &growth);
                self.tier.eviction.set_forecast(directory, forecast);
            }
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2).min(INTERVAL);
        }
    }

    fn forecast_of(&self, measured: &MeasuredDisk, growth: &LogGrowth) -> DiskForecast {
        let disk = measured.disk;
        let config = self.node.config();
        let image = self.node.quorum.image();
        let evicts =
            config.is_on(keys::STRANDLINE_LOG_DIR_EVICTION_DURING_OUTAGE) && disk.percent < 100;
        let tiered = measured.tiered.iter().map(Arc::as_ref);
        DiskForecast {
            at: Instant::now(),
            device: measured.device,
            has_tiered_logs: !measured.tiered.is_empty(),
            free_bytes: disk.capacity_bytes.saturating_sub(disk.log_bytes),
            evictable_bytes: evicts.then(|| tiered.map(|p| uploaded_bytes(p, &image)).sum()),
            write_bytes_per_second: growth.bytes_per_second(RATE_WINDOW_MS),
            latest_bytes_per_second: growth.bytes_per_second(1),
        }
    }
}

impl Tier {
    /// Of every log directory. The estimate knows only this broker's reasons to distrust the store.
    #[doc(hidden)]
    pub fn outage_tolerances(
        &self,
        node: &Node,
        partitions: &PartitionManager,
    ) -> Vec<OutageTolerance> {
        let log_dirs = &partitions.log_dirs;
        let image = node.quorum.image();
        let store_id = self.uploader.store_id.as_deref();
        let warning = self.store_warnings(&image).obstacle(&image, store_id);
        let obstacle = (warning.map(|obstacle| obstacle.to_string()))
            .or_else(|| Some(self.require_eviction(&image).err()?.to_string()));
        let forecasts = self.eviction.forecasts();
        let tolerances = log_dirs.dirs.iter().enumerate().map(|(index, dir)| {
            let own = forecasts.get(&index).filter(|_| !log_dirs.is_failed(index));
            let mut tolerance = OutageTolerance {
                broker: node.id(),
                directory: dir.path.display().to_string(),
                ..own.map_or_else(OutageTolerance::default, |own| {
                    own.beside(forecasts.values())
                })
            };
            if log_dirs.health.is_full(index) {
                tolerance.free_bytes = Some(0);
            }
            tolerance.estimate();
            if let Some(obstacle) = &obstacle {
                tolerance.note_obstacle(obstacle.clone());
            }
            tolerance
        });
        tolerances.collect()
    }

    /// The rate at which a file system fills, for the margin of an eviction. A burst counts in full.
    pub(crate) fn peak_write_rate(&self, device: u64) -> u64 {
        let forecasts = self.eviction.forecasts();
        let sharing = forecasts.values().filter(|other| other.device == device);
        let rates = sharing.filter_map(|f| f.write_bytes_per_second.max(f.latest_bytes_per_second));
        rates.fold(0, u64::saturating_add)
    }
}

impl DiskForecast {
    /// The inputs of the estimate. Directories on one file system fill the same space.
    fn beside<'a>(&self, all: impl Iterator<Item = &'a Self>) -> OutageTolerance {
        let sharing: Vec<_> = all.filter(|other| other.device == self.device).collect();
        if sharing.iter().any(|other| other.at.elapsed() > MAX_AGE) {
            return OutageTolerance::default();
        }
        let rate = sharing.iter().map(|f| f.write_bytes_per_second);
        let is_affected = sharing.iter().any(|other| other.has_tiered_logs);
        OutageTolerance {
            free_bytes: Some(self.free_bytes),
            write_bytes_per_second: if is_affected { rate.sum() } else { Some(0) },
            evictable_bytes: sharing.iter().map(|other| other.evictable_bytes).sum(),
            ..OutageTolerance::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forecast(device: u64, rate: Option<u64>) -> DiskForecast {
        DiskForecast {
            at: Instant::now(),
            device,
            has_tiered_logs: true,
            free_bytes: 6000,
            evictable_bytes: Some(3000),
            write_bytes_per_second: rate,
            latest_bytes_per_second: rate,
        }
    }

    /// Of the first.
    fn estimate(all: &[DiskForecast]) -> OutageTolerance {
        let mut tolerance = all[0].beside(all.iter());
        tolerance.estimate();
        tolerance
    }

    #[test]
    fn directories_on_one_file_system_share_its_space() {
        let all = [(1, 10), (1, 30), (2, 500)].map(|(device, rate)| forecast(device, Some(rate)));
        let mut tolerance = estimate(&all);
        assert_eq!(tolerance.seconds, Some((6000 + 2 * 3000) / 40));
        tolerance.note_obstacle("denied".into());
        assert_eq!(tolerance.seconds, Some(6000 / 40));
    }

    #[test]
    fn the_unknown_is_neither_zero_nor_unlimited() {
        let idle = forecast(1, Some(0));
        let old = DiskForecast {
            at: Instant::now().checked_sub(MAX_AGE * 2).unwrap(),
            ..idle
        };
        let full = DiskForecast {
            free_bytes: 0,
            ..idle
        };
        for (all, expected) in [
            (vec![idle], (None, true)),
            (vec![full], (Some(0), false)),
            (vec![old], (None, false)),
            (vec![forecast(1, None)], (None, false)),
            (vec![idle, forecast(1, None)], (None, false)),
        ] {
            let tolerance = estimate(&all);
            assert_eq!((tolerance.seconds, tolerance.is_unlimited), expected);
        }
    }
}
