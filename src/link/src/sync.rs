//! The first broker's work for one link: new topics and partitions, settings, committed offsets and
//! promotions. Two brokers may do this work at once, because every step can be repeated.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::link::{Link, LinkCommand, LinkImage, Mirror, MirrorState};
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_types::{Offset, TimestampMs, TopicId, TopicPartition};
use strandline_wire::special_timestamp::LATEST;

use crate::Links;
use crate::durability::{adapted, replicas_of};
use crate::groups::{GroupCopier, GroupPass};
use crate::operations::add_mirror;
use crate::promotion::Promotion;
use crate::readiness::Readiness;
use crate::report::SyncReport;
use crate::selection::Selection;
use crate::slot::note_interval_ms;
use crate::source::{NO_COORDINATOR, Source, SourceMetadata, describe};
use crate::status::Progress;
use crate::survey::{Detail, Hidden};

const INTERVAL: Duration = Duration::from_secs(5);
/// Unless a promotion or a change of the link needs them earlier.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(30);
const PROMOTION_INTERVAL: Duration = Duration::from_millis(500);
/// The lag is compared with its value at least this long ago.
const RATE_WINDOW: Duration = Duration::from_secs(15);

pub(crate) type SourceEnds = HashMap<TopicPartition, Offset>;

pub(crate) struct Synchroniser {
    links: Arc<Links>,
    name: String,
    source: Option<Source>,
    selection: Option<Selection>,
    followed: Option<Followed>,
    /// `None` if a status waits for the next pass.
    hidden: Option<Hidden>,
    groups: GroupCopier,
    promotion: Promotion,
    /// The older and the newer measurement of the lag.
    lags: Option<[(Instant, i64); 2]>,
}

/// The last look at the source's settings, which take most of an idle link's bytes.
struct Followed {
    at: Instant,
    /// By topic. `None` until the settings are read.
    problems: Option<BTreeMap<String, String>>,
}

fn outline<'a>(
    links: &'a LinkImage,
    link: &'a str,
) -> impl Iterator<Item = (TopicId, MirrorState)> {
    let mirrors = links.mirrors_of(link);
    mirrors.map(|mirror| (mirror.topic_id, mirror.state))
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
            selection: None,
            followed: None,
            hidden: None,
            groups: GroupCopier::default(),
            promotion: Promotion::default(),
            lags: None,
        }
    }

    pub async fn run(mut self) {
        let mut images = self.links.node.quorum.subscribe();
        let mut reports = self.links.reports.subscribe();
        loop {
            let began = Instant::now();
            let image = self.links.image();
            let (seen, first) = (image.links().clone(), image.first_active_broker());
            let is_placed = image.unplaced_topics().is_none();
            drop(image);
            let is_first = is_placed && self.links.node.is_first_broker();
            let link = seen.link(&self.name).filter(|_| is_first);
            let is_promoting = link.is_some_and(|link| {
                let mut mirrors = seen.mirrors_of(&link.name);
                link.moves().any(|(_, state)| state.is_promoting())
                    || mirrors.any(|mirror| mirror.state == MirrorState::Promoting)
            });
            if let Some(link) = link {
                self.followed.take_if(|_| is_promoting);
                // The source may log each denied probe.
                self.hidden
                    .take_if(|_| reports.borrow().is_wanted(&self.name));
                self.report(link, began).await;
            } else {
                self.links.reports.send_modify(|all| all.forget(&self.name));
                self = Self::new(self.links, self.name);
            }
            tokio::time::sleep(PROMOTION_INTERVAL).await;
            if !is_promoting {
                // Gaps and notes change mirrors all the time, and need no pass.
                let changed = images.wait_for(|image| {
                    image.first_active_broker() != first
                        || !outline(image.links(), &self.name).eq(outline(&seen, &self.name))
                        || image.links().link(&self.name) != seen.link(&self.name)
                });
                tokio::select! {
                    _ = changed => self.followed = None,
                    _ = reports.wait_for(|all| all.is_wanted(&self.name)) => {}
                    () = tokio::time::sleep(INTERVAL.saturating_sub(PROMOTION_INTERVAL)) => {}
                }
            }
        }
    }

    async fn report(&mut self, link: &Link, began: Instant) {
        let mut report = SyncReport::default();
        let result = async {
            let source = match self.source.take() {
                Some(source) => source,
                None => Source::open(&self.links.node, link).await?,
            };
            let selection = match self.selection.take().filter(|known| known.is_of(link)) {
                Some(selection) => selection,
                None => Selection::of(link).map_err(|error| error.to_string())?,
            };
            self.synchronise(link, &selection, &source, &mut report)
                .await?;
            // A new client forgets brokers and coordinators that are gone.
            self.source = (!report.needs_new_client).then_some(source);
            self.selection = Some(selection);
            Ok::<_, String>(())
        };
        let result = result.await.map(|()| report.shortened());
        if result.is_err() {
            self.promotion = Promotion::default();
            self.followed = None;
        }
        self.links
            .reports
            .send_modify(|all| all.note(&self.name, began, result));
    }

    async fn synchronise(
        &mut self,
        link: &Link,
        selection: &Selection,
        source: &Source,
        report: &mut SyncReport,
    ) -> Result<(), String> {
        let metadata = source.metadata(None).await?;
        let is_recent = |known: &Followed| known.at.elapsed() < SETTINGS_INTERVAL;
        let mut followed = match self.followed.take().filter(is_recent) {
            Some(followed) => followed,
            None => Followed {
                at: Instant::now(),
                problems: None,
            },
        };
        let detail = match self.hidden {
            Some(_) => Detail::Offsets,
            None => Detail::Assignments,
        };
        let hidden = match self.hidden {
            Some(hidden) => hidden,
            None => *self.hidden.insert(source.hidden().await.map_err(describe)?),
        };
        let rejected = self
            .follow_topics((link, selection), (source, &metadata), &mut followed)
            .await?;
        let problems = followed.problems.iter().flatten();
        report.problems = problems
            .map(|(name, one)| format!("{name}: {one}"))
            .collect();
        // The groups and the mirrors of a promotion must come from one image.
        let image = self.links.image();
        let link = image.links().link(&link.name).map_or(link, |link| link);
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
        let pass = GroupPass {
            links: &self.links,
            image: &image,
            link,
            source,
            selection,
            metadata: &metadata,
            ends: &ends,
            progress: &progress,
            detail,
        };
        let (groups, unready) = self.groups.copy(&pass, report).await;
        let readiness = Readiness {
            image: &image,
            link,
            selection,
            metadata: &metadata,
            rejected: &rejected,
            states: &report.groups,
            is_cut_over: false,
        };
        report.objections = readiness.objections(&groups, hidden, None);
        let missing = report.objections.iter().filter(|one| {
            one.kind() == "missing"
                && one
                    .subject()
                    .is_some_and(|name| selection.takes_topic(name))
        });
        report
            .problems
            .extend(missing.map(|one| one.message.clone()));
        self.followed = Some(followed);
        let promoting: Vec<_> = mirrors
            .into_iter()
            .filter(|(m, _)| m.state == MirrorState::Promoting)
            .collect();
        // The groups may have taken long, and a promotion must not rest on old end offsets.
        let (mut ends, mut progress, mut began) = (ends, progress, Instant::now());
        if !promoting.is_empty() {
            progress = self.links.gather_progress(&link.name).await;
            let promoting: BTreeSet<_> = promoting.iter().map(|(_, topic)| &*topic.name).collect();
            let names: Vec<_> = names
                .into_iter()
                .filter(|name| promoting.contains(name))
                .collect();
            began = Instant::now();
            ends = source.topic_offsets(&metadata, &names, LATEST).await;
        }
        let unready = unready.or(metadata.lacks_coordinator().then(|| NO_COORDINATOR.into()));
        match self.promotion.decide(
            link,
            &promoting,
            &ends,
            &progress,
            unready,
            began..Instant::now(),
        ) {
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

    /// Returns the reason for each mirror that could not be added.
    async fn follow_topics(
        &self,
        (link, selection): (&Link, &Selection),
        (source, metadata): (&Source, &SourceMetadata),
        followed: &mut Followed,
    ) -> Result<BTreeMap<String, String>, String> {
        let image = self.links.image();
        let config = self.links.node.config();
        let commit = async |command| self.links.commit(command).await.map_err(|e| e.to_string());
        let is_new = |name: &&str| {
            link.adds_topics
                && selection.takes_topic(name)
                && !link.promoted.contains(*name)
                && image.topic(name).is_none()
        };
        let new = metadata.topics.keys().map(String::as_str).filter(is_new);
        let new: Vec<_> = new.collect();
        let mut known = mirrors(&image, &link.name);
        known.retain(|(mirror, own)| {
            mirror.state.copies() && metadata.topics.contains_key(&*own.name)
        });
        let is_due = followed.problems.is_none();
        let due = known.iter().filter(|_| is_due).map(|(_, own)| &*own.name);
        let due: Vec<_> = due.chain(new.iter().copied()).collect();
        let mut all_settings = source.settings(&due).await?;
        let mut settings_of = |name: &str| {
            let settings = all_settings.remove(name);
            settings.unwrap_or_else(|| Err("the source lacks its settings".into()))
        };
        let ends = source.topic_offsets(metadata, &new, LATEST).await;
        let mut rejected = BTreeMap::new();
        for name in new {
            let added = async {
                let topic = (name, metadata.topic(name)?);
                commit(add_mirror(
                    &image,
                    &config,
                    link,
                    topic,
                    settings_of(name)?,
                    &ends,
                )?)
                .await
            };
            rejected.extend(added.await.err().map(|reason| (name.to_owned(), reason)));
        }
        let problems = followed.problems.get_or_insert_default();
        for (mirror, own) in known {
            let name = &*own.name;
            let result = async {
                let topic = metadata.topic(name)?;
                if let Some(reason) = topic.replaces(mirror) {
                    self.links.fail(own.id, name, reason).await;
                    return Ok(());
                } else if topic.partitions.len() > own.partitions.len() {
                    let count = topic.partitions.len() as i32;
                    commit(LinkCommand::FollowPartitions(own.id, count)).await?;
                }
                if !is_due {
                    return Ok(());
                }
                let before = &mirror.source_settings;
                match adapted(settings_of(name)?, before, replicas_of(own), &config) {
                    settings if settings == *before => Ok(()),
                    settings => commit(LinkCommand::FollowSettings(own.id, settings)).await,
                }
            };
            if let Err(problem) = result.await {
                problems.insert(name.to_owned(), problem);
            }
        }
        Ok(rejected)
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
