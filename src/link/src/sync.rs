//! The first broker's work for one link: new topics and partitions, settings, committed offsets and
//! promotions. Two brokers may do this work at once, because every step can be repeated.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::link::{Link, LinkCommand, Mirror, MirrorState};
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_types::{OFFSETS_TOPIC, Offset, TimestampMs, TopicPartition};
use strandline_wire::special_timestamp::LATEST;

use crate::Links;
use crate::groups::GroupCopier;
use crate::operations::{add_mirror, matching_topics};
use crate::promotion::Promotion;
use crate::slot::note_interval_ms;
use crate::source::{Source, SourceMetadata};
use crate::status::{Progress, SyncReport};

const INTERVAL: Duration = Duration::from_secs(5);
const PROMOTION_INTERVAL: Duration = Duration::from_millis(500);
/// The lag is compared with its value at least this long ago.
const RATE_WINDOW: Duration = Duration::from_secs(15);

pub(crate) type SourceEnds = HashMap<TopicPartition, Offset>;

pub(crate) struct Synchroniser {
    links: Arc<Links>,
    name: String,
    source: Option<Source>,
    groups: GroupCopier,
    promotion: Promotion,
    /// The older and the newer measurement of the lag.
    lags: Option<[(Instant, i64); 2]>,
}

pub(crate) fn mirrors<'a>(
    image: &'a ClusterImage,
    link: &'a str,
) -> Vec<(&'a Mirror, &'a TopicImage)> {
    let mirrors = image.links().mirrors_of(link);
    mirrors
        .filter_map(|mirror| Some((&**mirror, &**image.topic_by_id(mirror.topic_id)?)))
        .collect()
}

pub(crate) fn partitions_of(topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
    topic
        .partitions
        .keys()
        .map(|number| TopicPartition::new(topic.name.clone(), *number))
}

/// Every partition had all records that the source had at this time; 0 if that is unknown.
pub(crate) fn caught_up_ms(topic: &TopicImage, progress: &Progress) -> TimestampMs {
    let times =
        partitions_of(topic).map(|name| progress.get(&name).map_or(0, |at| at.caught_up_ms));
    times.min().unwrap_or(0)
}

/// The first partition that only the source has.
pub(crate) fn missing_partition(topic: &TopicImage, ends: &SourceEnds) -> Option<TopicPartition> {
    let next = TopicPartition::new(topic.name.clone(), topic.partitions.len() as i32);
    ends.contains_key(&next).then_some(next)
}

impl Synchroniser {
    pub fn new(links: Arc<Links>, name: String) -> Self {
        Self {
            links,
            name,
            source: None,
            groups: GroupCopier::default(),
            promotion: Promotion::default(),
            lags: None,
        }
    }

    pub async fn run(mut self) {
        let mut images = self.links.node.quorum.subscribe();
        loop {
            let image = self.links.image();
            let (seen, first) = (image.links().clone(), image.first_active_broker());
            let is_placed = image.unplaced_topics().is_none();
            drop(image);
            let is_first = is_placed && self.links.node.is_first_broker();
            if let Some(link) = seen.link(&self.name).filter(|_| is_first) {
                self.report(link).await;
            } else {
                self.links.reports.lock().remove(&self.name);
                self = Self::new(self.links, self.name);
            }
            tokio::time::sleep(PROMOTION_INTERVAL).await;
            if seen
                .mirrors_of(&self.name)
                .all(|mirror| mirror.state != MirrorState::Promoting)
            {
                let changed = images.wait_for(|image| {
                    *image.links() != seen || image.first_active_broker() != first
                });
                let pause = INTERVAL.saturating_sub(PROMOTION_INTERVAL);
                drop(tokio::time::timeout(pause, changed).await);
            }
        }
    }

    async fn report(&mut self, link: &Link) {
        let mut report = SyncReport::default();
        let result = async {
            let source = match self.source.take() {
                Some(source) => source,
                None => Source::open(&self.links.node, link).await?,
            };
            self.synchronise(link, &source, &mut report).await?;
            // A new client forgets brokers and coordinators that are gone.
            self.source = (!report.needs_new_client).then_some(source);
            Ok::<_, String>(())
        };
        let result = result.await;
        let mut reports = self.links.reports.lock();
        let known = reports.entry(self.name.clone()).or_default();
        match result {
            Ok(()) => *known = report.shortened(),
            Err(problem) => {
                if let Some(problem) = known.interrupt(&problem) {
                    tracing::warn!(link = self.name, problem, "a link is interrupted");
                }
                self.promotion = Promotion::default();
            }
        }
    }

    async fn synchronise(
        &mut self,
        link: &Link,
        source: &Source,
        report: &mut SyncReport,
    ) -> Result<(), String> {
        let metadata = source.metadata(None).await?;
        self.follow_topics(link, source, &metadata, report).await?;
        let image = self.links.image();
        let mirrors = mirrors(&image, &link.name);
        let is_same = |(mirror, topic): &&(&Mirror, &TopicImage)| {
            metadata
                .topic(&topic.name)
                .is_ok_and(|found| found.replaces(mirror).is_none())
        };
        let names: Vec<_> = mirrors
            .iter()
            .filter(is_same)
            .map(|(_, topic)| &*topic.name)
            .collect();
        let ends = source.topic_offsets(&metadata, &names, LATEST).await;
        let progress = self.links.gather_progress(&link.name).await;
        for (mirror, topic) in &mirrors {
            let source_ends: Vec<_> = partitions_of(topic)
                .map(|name| ends.get(&name).copied())
                .collect();
            let mut promoted = source_ends.iter().zip(&mirror.end_offsets).enumerate();
            if let Some((partition, (_, at))) = promoted.find(|(_, (end, at))| **end > Some(**at)) {
                report.problems.push(format!(
                    "{}-{partition} has got records at the source since its promotion at offset {at}, and they are not copied",
                    topic.name
                ));
            }
            let replaced = metadata
                .topic(&topic.name)
                .ok()
                .and_then(|found| found.replaces(mirror));
            if let Some(reason) = replaced.filter(|_| !mirror.is_read_only()) {
                report.problems.push(format!(
                    "{}: {reason} since the promotion, and is not copied",
                    topic.name
                ));
            }
            if let Some(next) = missing_partition(topic, &ends) {
                report
                    .problems
                    .push(format!("the source has {next}, which is not copied"));
            }
            report.source_ends.insert(topic.id, source_ends);
            self.note_caught_up(mirror, topic, &progress).await;
        }
        let copied = mirrors.iter().filter(|(mirror, _)| mirror.state.copies());
        let lags = copied
            .flat_map(|(_, topic)| partitions_of(topic))
            .filter_map(|name| {
                Some(
                    ends.get(&name)?
                        .saturating_sub(progress.get(&name)?.high_watermark)
                        .max(0),
                )
            });
        report.seconds_left = self.seconds_left(lags.fold(0, i64::saturating_add));
        let unready = self
            .groups
            .copy(&self.links, link, source, &progress, report)
            .await;
        let promoting: Vec<_> = mirrors
            .into_iter()
            .filter(|(m, _)| m.state == MirrorState::Promoting)
            .collect();
        // The groups may have taken long, and a promotion must not rest on old end offsets.
        let (mut ends, mut progress, mut began) = (ends, progress, Instant::now());
        if !promoting.is_empty() {
            progress = self.links.gather_progress(&link.name).await;
            began = Instant::now();
            ends = source.topic_offsets(&metadata, &names, LATEST).await;
        }
        let offsets = metadata
            .topic(OFFSETS_TOPIC)
            .into_iter()
            .flat_map(|topic| topic.partitions.values());
        let is_leaderless = offsets.copied().any(|leader| leader.is_none());
        let unready = unready
            .or(is_leaderless.then(|| "some groups of the source have no coordinator".into()));
        match self
            .promotion
            .decide(&promoting, &ends, &progress, unready, began..Instant::now())
        {
            Ok(Some(command)) => report.problems.extend(
                self.links
                    .commit(command)
                    .await
                    .err()
                    .map(|e| e.to_string()),
            ),
            Ok(None) => {}
            Err(obstacle) => report.promotion_obstacle = Some(obstacle),
        }
        Ok(())
    }

    async fn follow_topics(
        &self,
        link: &Link,
        source: &Source,
        metadata: &SourceMetadata,
        report: &mut SyncReport,
    ) -> Result<(), String> {
        let image = self.links.image();
        let known = mirrors(&image, &link.name).into_iter();
        let known: BTreeMap<_, _> = known
            .map(|(mirror, topic)| (&*topic.name, (mirror, topic)))
            .collect();
        let mut names = matching_topics(link, metadata).map_err(|error| error.to_string())?;
        names.retain(|name| !link.promoted.contains(*name));
        for name in names
            .iter()
            .filter(|name| !link.adds_topics && !known.contains_key(**name))
        {
            report.problems.push(format!(
                "{name} matches, but is not copied: the link is paused or promoted"
            ));
        }
        names.retain(|name| {
            known
                .get(name)
                .map_or(link.adds_topics, |(mirror, _)| mirror.state.copies())
        });
        let mut all_settings = source.settings(&names).await?;
        let new: Vec<_> = names
            .iter()
            .copied()
            .filter(|name| image.topic(name).is_none())
            .collect();
        let ends = source.topic_offsets(metadata, &new, LATEST).await;
        for name in names {
            let followed = async {
                let topic = metadata.topic(name)?;
                let settings = all_settings
                    .remove(name)
                    .unwrap_or_else(|| Err("the source lacks its settings".into()));
                let commit =
                    async |command| self.links.commit(command).await.map_err(|e| e.to_string());
                let Some((mirror, own)) = known.get(name) else {
                    return commit(add_mirror(&image, link, name, topic, settings?, &ends)?).await;
                };
                if let Some(reason) = topic.replaces(mirror) {
                    self.links.fail(own.id, name, reason).await;
                    return Ok(());
                } else if topic.partitions.len() > own.partitions.len() {
                    commit(LinkCommand::FollowPartitions(
                        own.id,
                        topic.partitions.len() as i32,
                    ))
                    .await?;
                }
                match settings? {
                    settings if settings == mirror.source_settings => Ok(()),
                    settings => commit(LinkCommand::FollowSettings(own.id, settings)).await,
                }
            };
            report.problems.extend(
                followed
                    .await
                    .err()
                    .map(|problem| format!("{name}: {problem}")),
            );
        }
        Ok(())
    }

    /// A later leader needs this time, to know whether it may have missed tombstones.
    async fn note_caught_up(&self, mirror: &Mirror, topic: &TopicImage, progress: &Progress) {
        let time_ms = caught_up_ms(topic, progress);
        if time_ms.saturating_sub(mirror.caught_up_ms) > note_interval_ms(mirror) {
            drop(
                self.links
                    .commit(LinkCommand::NoteCaughtUp(topic.id, time_ms))
                    .await,
            );
        }
    }

    /// `None` while the lag does not shrink.
    fn seconds_left(&mut self, lag: i64) -> Option<u64> {
        let now = (Instant::now(), lag);
        let [older, newer] = self.lags.get_or_insert([now; 2]);
        if newer.0.elapsed() >= RATE_WINDOW || older.1 < lag {
            *older = std::mem::replace(newer, now);
        }
        let seconds = older.0.elapsed().as_secs_f64() * lag as f64 / (older.1 - lag) as f64;
        (older.1 > lag).then_some(seconds.ceil() as u64)
    }
}
