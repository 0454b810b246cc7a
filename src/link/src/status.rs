//! The state of links, from the leaders of their partitions and from the first broker.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::TopicImage;
use strandline_metadata::link::{GroupMove, Link, Mirror, MirrorState};
use strandline_replica::peer::PeerRequest;
use strandline_types::{Offset, TimestampMs, TopicPartition};

use crate::readiness::Objection;
use crate::report::SyncReport;
use crate::sync::{mirrors, partitions_of};
use crate::{LinkError, Links};
use strandline_node::runtime::clock::now_ms;

pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkStatus {
    pub name: String,
    pub source_cluster_id: String,
    pub topics: String,
    pub adds_topics: bool,
    /// `None` while the lag does not shrink.
    pub seconds_left: Option<u64>,
    pub problems: Vec<String>,
    pub promotion_obstacle: Option<String>,
    pub mirrors: Vec<MirrorStatus>,
    pub groups: Vec<GroupStatus>,
    /// To a promotion of the whole link.
    #[serde(default)]
    #[doc(hidden)]
    pub objections: Vec<Objection>,
    /// The groups that a pending promotion switches.
    #[serde(default)]
    #[doc(hidden)]
    pub promoting_groups: Vec<String>,
    #[serde(default)]
    #[doc(hidden)]
    pub promoted_groups: Vec<String>,
    /// A regular expression, as `topics` is. Empty if nothing is excluded.
    #[serde(default)]
    #[doc(hidden)]
    pub excluded_topics: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MirrorStatus {
    pub topic: String,
    /// `active`, `paused`, `promoting`, `promoted` or `failed`.
    pub state: String,
    pub partitions: usize,
    /// The offsets that the mirror has.
    pub offsets: i64,
    /// In offsets. `None` if it is unknown, and after a promotion.
    pub lag: Option<i64>,
    /// The partitions in which a failover would abort a transaction.
    pub open_transactions: Vec<i32>,
    pub problem: Option<String>,
    /// The reason why the last promotion was cancelled.
    pub cancellation: Option<String>,
    /// The source has deleted these before they were copied.
    #[serde(default)]
    #[doc(hidden)]
    pub skipped_offsets: i64,
    /// The topic has become writable by a failover, and so may lack records.
    #[serde(default)]
    #[doc(hidden)]
    pub is_failed_over: bool,
    /// By a quota of the source.
    #[serde(default)]
    #[doc(hidden)]
    pub is_throttled: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, Encode, Decode)]
#[non_exhaustive]
pub struct GroupStatus {
    #[n(0)]
    pub group: String,
    /// `exact`, or the difference between the committed offsets here and at the source.
    #[n(1)]
    pub state: String,
    /// The group has members at the source, or has just committed there.
    #[cbor(n(2), default)]
    #[serde(default)]
    #[doc(hidden)]
    pub is_active: bool,
    /// The group has not moved, and has read further in this cluster, whatever else `state` says.
    #[cbor(n(3), default)]
    #[serde(skip)]
    pub(crate) is_ahead: bool,
}

/// Of one broker.
#[derive(Default)]
#[non_exhaustive]
pub struct LinkMetrics {
    pub copied_bytes: u64,
    pub problems: usize,
    /// By link and topic.
    pub lags: BTreeMap<(String, String), i64>,
    /// By link and topic. Only the first broker has these.
    #[doc(hidden)]
    pub skipped_offsets: BTreeMap<(String, String), i64>,
}

#[derive(Encode, Decode)]
pub struct PartitionProgress {
    #[n(0)]
    pub(crate) log_start_offset: Offset,
    #[n(1)]
    pub(crate) high_watermark: Offset,
    #[n(2)]
    pub(crate) last_stable_offset: Offset,
    #[n(3)]
    pub(crate) source_end: Option<Offset>,
    /// 0 if this leader has not yet had all records of the source.
    #[n(4)]
    pub(crate) caught_up_ms: TimestampMs,
    #[n(5)]
    pub(crate) problem: Option<String>,
    #[cbor(n(6), default)]
    pub(crate) is_throttled: bool,
}

/// Lacks the partitions whose leader has not responded.
pub(crate) type Progress = HashMap<TopicPartition, PartitionProgress>;

/// For the partitions of a link that the broker leads.
#[derive(Encode, Decode)]
pub struct ProgressRequest(
    #[n(0)] String,
    /// Only this topic is needed.
    #[n(1)]
    Option<String>,
);

impl PeerRequest for ProgressRequest {
    const KIND: u16 = 6;
    type Response = Vec<(TopicPartition, PartitionProgress)>;
}

impl ProgressRequest {
    pub async fn serve(self, links: &Links) -> Result<<Self as PeerRequest>::Response, Infallible> {
        Ok(links.own_progress(&self.0, self.1.as_deref()))
    }
}

impl Links {
    fn own_progress(
        &self,
        link: &str,
        only: Option<&str>,
    ) -> Vec<(TopicPartition, PartitionProgress)> {
        let image = self.image();
        let copied = |id| Some(self.progress.lock().get(link)?.get(&id)?.clone());
        let topics = mirrors(&image, link).into_iter();
        let topics = topics.filter(|(_, topic)| only.is_none_or(|only| *topic.name == *only));
        let replicas = topics.flat_map(|(_, topic)| self.partitions.of_topic(&topic.name));
        let led = replicas
            .filter(|partition| partition.is_leader())
            .map(|partition| {
                let view = partition.view();
                let copy = copied(partition.id()).unwrap_or_default();
                let progress = PartitionProgress {
                    log_start_offset: view.log_start_offset,
                    high_watermark: view.high_watermark,
                    last_stable_offset: view.last_stable_offset,
                    source_end: copy.source_end,
                    caught_up_ms: copy.caught_up_ms,
                    is_throttled: copy.throttled_until_ms > now_ms(),
                    problem: copy.problem,
                };
                (partition.topic_partition.clone(), progress)
            });
        led.collect()
    }

    pub(crate) async fn gather_progress(&self, link: &str) -> Progress {
        self.gather_progress_of(link, None).await
    }

    pub(crate) async fn gather_progress_of(&self, link: &str, only: Option<&str>) -> Progress {
        let image = self.image();
        let request = ProgressRequest(link.to_owned(), only.map(str::to_owned));
        let calls = image.live_brokers().map(|broker| async {
            (
                broker.id,
                self.connections
                    .request(broker.id, &request, PEER_TIMEOUT)
                    .await,
            )
        });
        let mut progress = Progress::new();
        for (broker, response) in join_all(calls).await {
            let leads = |name: &TopicPartition| {
                let state = image
                    .topic(&name.topic)
                    .and_then(|topic| topic.partitions.get(&name.partition));
                state.is_some_and(|state| state.leader == Some(broker))
            };
            progress.extend(
                response
                    .into_iter()
                    .flatten()
                    .filter(|(name, _)| leads(name)),
            );
        }
        progress
    }

    /// Of one link, or of all. Reads the source again first.
    pub async fn status(&self, name: Option<&str>) -> Result<Vec<LinkStatus>, LinkError> {
        let links = match name {
            Some(name) => vec![self.link(name)?],
            None => self.image().links().all().cloned().collect(),
        };
        Ok(join_all(links.iter().map(|link| self.status_of(link))).await)
    }

    async fn status_of(&self, link: &Link) -> LinkStatus {
        let report = self.fresh_report(&link.name).await;
        let progress = self.gather_progress(&link.name).await;
        let image = self.image();
        let link = image.links().link(&link.name).map_or(link, |link| link);
        let moved = link
            .moves()
            .filter(|(_, state)| *state == GroupMove::Promoted);
        let moving = link.moves().filter(|(_, state)| state.is_promoting());
        let promoting_groups: Vec<_> = moving.map(|(group, _)| group.clone()).collect();
        let mut mirrors = mirrors(&image, &link.name);
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        let is_promoting = !promoting_groups.is_empty()
            || mirrors
                .iter()
                .any(|(mirror, _)| mirror.state == MirrorState::Promoting);
        let mirrors = mirrors
            .into_iter()
            .map(|(mirror, topic)| mirror_status(mirror, topic, &report, &progress));
        LinkStatus {
            name: link.name.clone(),
            source_cluster_id: link.source_cluster_id.clone(),
            topics: link.topics.clone(),
            adds_topics: link.adds_topics,
            mirrors: mirrors.collect(),
            seconds_left: report.seconds_left,
            problems: report.problems,
            promotion_obstacle: report.promotion_obstacle.filter(|_| is_promoting),
            groups: report.groups,
            objections: report.objections,
            promoting_groups,
            promoted_groups: moved.map(|(group, _)| group.clone()).collect(),
            excluded_topics: link.exclusions.clone().unwrap_or_default().topics,
        }
    }

    pub fn metrics(&self) -> LinkMetrics {
        let image = self.image();
        let mut metrics = LinkMetrics {
            copied_bytes: self.copied_bytes.load(Ordering::Relaxed),
            problems: self.reports.borrow().problems(),
            ..LinkMetrics::default()
        };
        for link in image.links().all() {
            let is_first = self.node.is_first_broker();
            for (mirror, topic) in mirrors(&image, &link.name).into_iter().filter(|_| is_first) {
                metrics.problems += usize::from(mirror.failure().is_some());
                let key = (link.name.clone(), topic.name.to_string());
                metrics
                    .skipped_offsets
                    .insert(key, mirror.skipped_offsets());
            }
            for (name, at) in self.own_progress(&link.name, None) {
                metrics.problems += usize::from(at.problem.is_some());
                if let Some(end) = at.source_end {
                    let lag = metrics
                        .lags
                        .entry((link.name.clone(), name.topic.to_string()))
                        .or_default();
                    *lag = lag.saturating_add(end.saturating_sub(at.high_watermark).max(0));
                }
            }
        }
        metrics
    }
}

fn mirror_status(
    mirror: &Mirror,
    topic: &TopicImage,
    report: &SyncReport,
    progress: &Progress,
) -> MirrorStatus {
    let failure = mirror.failure();
    let is_failed = failure.is_some();
    let state = if is_failed {
        MirrorState::Failed
    } else {
        mirror.state
    };
    let mut status = MirrorStatus {
        topic: topic.name.to_string(),
        state: state.name().into(),
        partitions: topic.partitions.len(),
        offsets: 0,
        lag: (mirror.is_read_only() && !is_failed).then_some(0),
        open_transactions: Vec::new(),
        problem: failure,
        cancellation: mirror.reason.clone().filter(|_| !is_failed),
        skipped_offsets: mirror.skipped_offsets(),
        is_throttled: false,
        is_failed_over: !mirror.is_read_only() && mirror.end_offsets.is_empty(),
    };
    for (index, name) in partitions_of(topic).enumerate() {
        let own = progress.get(&name);
        let listed = report
            .source_ends
            .get(&topic.id)
            .and_then(|ends| *ends.get(index)?);
        let lag = own.and_then(|at| {
            Some(
                listed
                    .max(at.source_end)?
                    .saturating_sub(at.high_watermark)
                    .max(0),
            )
        });
        status.lag = status
            .lag
            .zip(lag)
            .map(|(sum, lag)| sum.saturating_add(lag));
        let problem = own.map_or(Some("the mirror has no leader"), |at| at.problem.as_deref());
        let problem = problem.filter(|_| mirror.state.copies());
        status.problem = status
            .problem
            .or_else(|| Some(format!("partition {index}: {}", problem?)));
        if let Some(at) = own {
            status.is_throttled |= at.is_throttled && mirror.state.copies();
            status.offsets = status
                .offsets
                .saturating_add(at.high_watermark - at.log_start_offset);
            let is_open = mirror.is_read_only() && at.last_stable_offset < at.high_watermark;
            status
                .open_transactions
                .extend(is_open.then_some(name.partition));
        }
    }
    status
}
