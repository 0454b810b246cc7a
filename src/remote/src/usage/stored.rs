//! Adds up each topic's bytes in the bucket. Reads the manifest pages and the newest restore point, and lists no segments.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use futures::StreamExt;
use strandline_metadata::ClusterImage;
use strandline_metadata::recovery::Pins;
use strandline_tiering::cost::StoredBytes;
use strandline_tiering::restore_point::{PointKey, read_point_object, stored_bytes};
use strandline_types::{
    ObjectKey, ObjectKind, RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState,
    TopicId,
};
use tokio::time::timeout;

use crate::{RecoveryError, Tier};

const PAGES_AT_ONCE: usize = 32;
/// For all pages, and again for the restore points.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Stored {
    pub topics: BTreeMap<TopicId, StoredBytes>,
    /// The bytes in tail bundles that the newest restore point does not name.
    pub earlier_tail_bytes: u64,
    pub other_bytes: u64,
    pub missing: Vec<String>,
    /// The uploads and positions that are counted, so that a clone pays only for segments that its source no longer has.
    counted: HashSet<(RemoteLogSegmentId, u64)>,
    /// The bytes of each bundle's readable segments, by topic.
    members: BTreeMap<RemoteLogSegmentId, BTreeMap<TopicId, u64>>,
}

fn share(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part))
        .checked_div(whole.into())
        .unwrap_or(0) as u64
}

impl Stored {
    pub async fn measure(tier: &Tier, image: &ClusterImage) -> Self {
        let mut stored = Self::default();
        stored.add_segments(tier, image).await;
        stored.add_bundles(image);
        let added = timeout(STORE_TIMEOUT, stored.add_restore_points(tier, image)).await;
        if let Err(error) = added.unwrap_or(Err(RecoveryError::TimedOut("the store"))) {
            let gap = format!("the size of the restore points is unknown: {error}");
            stored.missing.push(gap);
        }
        for (id, topic) in &stored.topics {
            if image.topic_by_id(*id).is_none() {
                stored.other_bytes += topic.remote_bytes() + topic.restore_points;
            }
        }
        stored
    }

    async fn add_segments(&mut self, tier: &Tier, image: &ClusterImage) {
        let pins = Pins::of(image);
        let began = Instant::now();
        let mut unread = 0;
        let mut logs: Vec<_> = image
            .remote_logs()
            .filter(|(id, _)| image.partition(**id).is_some() || pins.holds_topic(id.topic_id))
            .collect();
        logs.sort_by_cached_key(|(id, log)| {
            let cloned_at = log.origin().source.map(|source| source.newest_upload);
            (image.partition(**id).is_none(), cloned_at)
        });
        let mut entries: Vec<_> = logs
            .into_iter()
            .flat_map(|(_, log)| log.segments())
            .filter(|entry| entry.state != RemoteLogSegmentState::CopySegmentStarted)
            .collect();
        entries.sort_by_key(|entry| !entry.is_readable());
        let pages: Vec<_> = entries
            .iter()
            .filter(|entry| entry.page().is_some())
            .map(|entry| async move {
                let left = STORE_TIMEOUT.checked_sub(began.elapsed())?;
                let read = timeout(left, tier.reader.cache.page(entry)).await;
                read.ok()?.ok()
            })
            .collect();
        let mut pages = futures::stream::iter(pages).buffered(PAGES_AT_ONCE);
        for entry in &entries {
            self.add_entry(image, entry);
            if entry.page().is_some() {
                if let Some(page) = pages.next().await.flatten() {
                    page.left(entry)
                        .iter()
                        .for_each(|segment| self.add_entry(image, segment));
                } else {
                    let topic = self.topics.entry(entry.partition.topic_id).or_default();
                    topic.add_log(entry.log_bytes());
                    unread += 1;
                }
            }
        }
        self.missing.extend((unread > 0).then(|| format!("{unread} manifest page(s) were not read, so the side objects of their segments are left out")));
    }

    fn add_entry(&mut self, image: &ClusterImage, entry: &RemoteLogSegmentMetadata) {
        let topic_id = entry.partition.topic_id;
        let is_pinned = !entry.is_readable() && image.recovery().newest_finished().is_some();
        let writer = entry
            .extents()
            .find_map(|(extent, _)| ObjectKey::parse(extent.key.as_ref()?))
            .map_or(entry.id, |key| key.id);
        let is_abandoned = entry
            .extents()
            .any(|(extent, kind)| kind == ObjectKind::Side && extent.length == 0);
        let first = entry.extents().next();
        let position = first.map_or(0, |(extent, _)| extent.offset);
        let upload = entry.bundle().unwrap_or(writer);
        if is_abandoned || !self.counted.insert((upload, position)) {
            return;
        }
        if let Some(bundle) = entry.bundle() {
            if entry.is_readable() {
                let members = self.members.entry(bundle).or_default();
                *members.entry(topic_id).or_default() += entry.stored_bytes();
            }
            return;
        }

        let topic = self.topics.entry(topic_id).or_default();
        for (extent, kind) in entry.extents() {
            match kind {
                _ if is_pinned => topic.restore_points += extent.length,
                ObjectKind::Log => topic.add_log(extent.length),
                ObjectKind::Side | ObjectKind::Page => topic.indexes += extent.length,
            }
        }
    }

    /// The remaining segments of a bundle pay for its dead bytes too. The metadata do not say whose
    /// segments a bundle had that only restore points keep, so all topics with bundles pay for it.
    fn add_bundles(&mut self, image: &ClusterImage) {
        let mut unread_bytes = 0;
        for bundle in image.bundles() {
            let members = self.members.remove(&bundle.id).unwrap_or_default();
            let whole = members.values().sum();
            unread_bytes += if whole == 0 { bundle.object_bytes } else { 0 };
            for (topic_id, part) in members {
                self.topics.entry(topic_id).or_default().bundled +=
                    share(bundle.object_bytes, part, whole);
            }
        }
        let whole = self.topics.values().map(|topic| topic.bundled).sum();
        if whole == 0 || image.recovery().newest_finished().is_none() {
            self.other_bytes += unread_bytes;
            return;
        }
        for topic in self.topics.values_mut() {
            topic.restore_points += share(unread_bytes, topic.bundled, whole);
        }
    }

    async fn add_restore_points(
        &mut self,
        tier: &Tier,
        image: &ClusterImage,
    ) -> Result<(), RecoveryError> {
        let Some(newest) = image.recovery().newest_finished() else {
            return Ok(());
        };
        let (_, point) = read_point_object(&tier.store, PointKey::of(newest)).await?;
        let (points, mut bundles) = stored_bytes(&tier.store).await?;
        let mut take = |bytes: u64| {
            let taken = bytes.min(bundles);
            bundles -= taken;
            taken
        };
        let base = point
            .base()
            .into_iter()
            .map(|part| part.length * part.copies.len() as u64);
        self.other_bytes += points + take(base.sum());
        for (partition, tail) in &point.tails {
            self.topics
                .entry(partition.topic_id)
                .or_default()
                .restore_points += take(tail.bytes());
        }
        self.earlier_tail_bytes = bundles;
        Ok(())
    }
}
