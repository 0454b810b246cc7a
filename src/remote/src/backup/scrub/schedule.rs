//! The schedule of the background checks for the present bucket, and how far the scrub has come.

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::storage_class;
use strandline_tiering::cost::{Archive, CheckBudget, CheckSchedule, ClassPrices, PriceSheet};
use strandline_types::{RemoteLogSegmentMetadata, TimestampMs, TopicId};

use super::report::Cursor;
use crate::Recovery;

/// A part of the response of `/cluster/tier`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubCoverage {
    pub segments: u64,
    /// The segments that the running pass has read; `None` between passes.
    pub read_segments: Option<u64>,
    /// The end of the last whole pass.
    pub finished_ms: Option<TimestampMs>,
    pub faults: u64,
    pub schedule: CheckSchedule,
}

pub(super) fn class_of(prices: &PriceSheet, image: &ClusterImage, topic: TopicId) -> ClassPrices {
    let configs = image
        .topic_by_id(topic)
        .map(|topic| image.topic_configs(&topic.name));
    prices.class(configs.and_then(storage_class))
}

fn segments_of(
    image: &ClusterImage,
    topic: TopicId,
) -> impl Iterator<Item = &RemoteLogSegmentMetadata> {
    image
        .remote_states_of(topic)
        .flat_map(|(_, log)| log.readable())
}

impl Recovery {
    /// A price file that cannot be read must not stop the checks; `tier cost` reports it.
    pub(super) async fn prices(&self) -> PriceSheet {
        let config = self.node.config();
        let reading = tokio::task::spawn_blocking(move || {
            PriceSheet::load(&config)
                .ok()
                .or_else(|| PriceSheet::built_in(&config).ok())
        });
        reading.await.ok().flatten().unwrap_or_default()
    }

    pub(crate) async fn check_schedule(&self) -> CheckSchedule {
        let prices = self.prices().await;
        let image = self.image();
        let archives = image.topics().map(|topic| {
            let sum = |of: fn(&_) -> u64| segments_of(&image, topic.id).map(of).sum::<u64>() as f64;
            Archive::of(
                sum(RemoteLogSegmentMetadata::log_bytes),
                sum(RemoteLogSegmentMetadata::segment_count),
                class_of(&prices, &image, topic.id),
            )
        });
        CheckBudget::of(&self.node.config()).schedule(archives.sum(), &prices)
    }

    pub async fn scrub_coverage(&self) -> ScrubCoverage {
        let schedule = self.check_schedule().await;
        let image = self.image();
        let state = &image.recovery().state.scrub;
        let all = || {
            image
                .topics()
                .flat_map(|topic| segments_of(&image, topic.id))
        };
        let cursor = state.cursor.as_deref().and_then(Cursor::parse);
        ScrubCoverage {
            segments: all().map(RemoteLogSegmentMetadata::segment_count).sum(),
            read_segments: cursor.map(|cursor| {
                let read = all().filter(|entry| cursor.position.has_passed(entry));
                read.map(RemoteLogSegmentMetadata::segment_count).sum()
            }),
            finished_ms: state.finished_ms,
            faults: state.faults,
            schedule,
        }
    }
}
