//! The state of links, from the leaders of their partitions and from the first broker.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_metadata::TopicImage;
use strandline_metadata::link::{Link, Mirror, MirrorState};
use strandline_replica::peer::PeerRequest;
use strandline_types::{Offset, TimestampMs, TopicId, TopicPartition};

use crate::sync::{mirrors, partitions_of};
use crate::{LinkError, Links};

const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PROBLEM_BYTES: usize = 64 << 10;
const MAX_LINE_BYTES: usize = 2 << 10;
const MAX_GROUP_BYTES: usize = 4 << 20;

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
}

#[derive(Clone, Debug, Serialize, Deserialize, Encode, Decode)]
#[non_exhaustive]
pub struct GroupStatus {
    #[n(0)]
    pub group: String,
    /// `exact`, or the difference between the committed offsets here and at the source.
    #[n(1)]
    pub state: String,
}

/// Of one broker.
#[derive(Default)]
#[non_exhaustive]
pub struct LinkMetrics {
    pub copied_bytes: u64,
    pub problems: usize,
    /// By link and topic.
    pub lags: BTreeMap<(String, String), i64>,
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
}

/// Lacks the partitions whose leader has not responded.
pub(crate) type Progress = HashMap<TopicPartition, PartitionProgress>;

#[derive(Clone, Default, Encode, Decode)]
pub struct SyncReport {
    #[n(0)]
    pub(crate) problems: Vec<String>,
    #[n(1)]
    pub(crate) source_ends: BTreeMap<TopicId, Vec<Option<Offset>>>,
    #[n(2)]
    pub(crate) groups: Vec<GroupStatus>,
    #[n(3)]
    pub(crate) seconds_left: Option<u64>,
    #[n(4)]
    pub(crate) promotion_obstacle: Option<String>,
    #[n(5)]
    pub(crate) needs_new_client: bool,
}

/// The source decides how long its errors and names are.
pub(crate) fn shortened_line(mut line: String) -> String {
    if line.len() > MAX_LINE_BYTES {
        line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
        line.push('…');
    }
    line
}

impl SyncReport {
    /// Notes that the source cannot be read. Returns the reported problem if it is new.
    pub(crate) fn interrupt(&mut self, reason: &str) -> Option<&str> {
        let problem = shortened_line(format!(
            "the source cannot be read, so the lag may be out of date: {reason}"
        ));
        let is_new = self.problems.first() != Some(&problem);
        self.problems = vec![problem];
        self.seconds_left = None;
        self.groups.clear();
        self.problems.first().map(String::as_str).filter(|_| is_new)
    }

    /// The source decides how many topics and groups there are, and how long their names are.
    pub(crate) fn shortened(mut self) -> Self {
        fn keep<T>(list: &mut Vec<T>, mut room: usize, bytes: impl Fn(&T) -> usize) -> usize {
            let count = list.len();
            list.retain(|one| {
                room = room.saturating_sub(bytes(one) + size_of::<T>());
                room > 0
            });
            count - list.len()
        }
        self.promotion_obstacle = self.promotion_obstacle.map(shortened_line);
        let problems = keep(&mut self.problems, MAX_PROBLEM_BYTES, String::len);
        let groups = keep(&mut self.groups, MAX_GROUP_BYTES, |one| {
            one.group.len() + one.state.len()
        });
        for (count, kind) in [(problems, "problem(s)"), (groups, "group(s)")] {
            self.problems
                .extend((count > 0).then(|| format!("{count} more {kind} are not shown")));
        }
        self
    }
}

/// For the partitions of a link that the broker leads.
#[derive(Encode, Decode)]
pub struct ProgressRequest(#[n(0)] String);

impl PeerRequest for ProgressRequest {
    const KIND: u16 = 6;
    type Response = Vec<(TopicPartition, PartitionProgress)>;
}

/// For the first broker's last report about a link.
#[derive(Encode, Decode)]
pub struct SyncRequest(#[n(0)] String);

impl PeerRequest for SyncRequest {
    const KIND: u16 = 7;
    type Response = Option<SyncReport>;
}

impl ProgressRequest {
    pub async fn serve(self, links: &Links) -> Result<<Self as PeerRequest>::Response, Infallible> {
        Ok(links.own_progress(&self.0))
    }
}

impl SyncRequest {
    pub async fn serve(self, links: &Links) -> Result<Option<SyncReport>, Infallible> {
        Ok(links.reports.lock().get(&self.0).cloned())
    }
}

impl Links {
    fn own_progress(&self, link: &str) -> Vec<(TopicPartition, PartitionProgress)> {
        let image = self.image();
        let copied = self.progress.lock().get(link).cloned().unwrap_or_default();
        let topics = mirrors(&image, link).into_iter();
        let replicas = topics.flat_map(|(_, topic)| self.partitions.of_topic(&topic.name));
        let led = replicas
            .filter(|partition| partition.is_leader())
            .map(|partition| {
                let view = partition.view();
                let copy = copied.get(&partition.id()).cloned().unwrap_or_default();
                let progress = PartitionProgress {
                    log_start_offset: view.log_start_offset,
                    high_watermark: view.high_watermark,
                    last_stable_offset: view.last_stable_offset,
                    source_end: copy.source_end,
                    caught_up_ms: copy.caught_up_ms,
                    problem: copy.problem,
                };
                (partition.topic_partition.clone(), progress)
            });
        led.collect()
    }

    pub(crate) async fn gather_progress(&self, link: &str) -> Progress {
        let image = self.image();
        let request = ProgressRequest(link.to_owned());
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

    /// Of one link, or of all.
    pub async fn status(&self, name: Option<&str>) -> Result<Vec<LinkStatus>, LinkError> {
        let links = match name {
            Some(name) => vec![self.link(name)?],
            None => self.image().links().all().cloned().collect(),
        };
        Ok(join_all(links.iter().map(|link| self.status_of(link))).await)
    }

    async fn status_of(&self, link: &Link) -> LinkStatus {
        let request = SyncRequest(link.name.clone());
        let report = async {
            let first = self.image().first_active_broker()?;
            self.connections
                .request(first, &request, PEER_TIMEOUT)
                .await
                .ok()?
        };
        let (report, progress) = tokio::join!(report, self.gather_progress(&link.name));
        let report = report.unwrap_or_else(|| SyncReport {
            problems: vec!["the source has not been read yet".into()],
            ..SyncReport::default()
        });
        let image = self.image();
        let mut mirrors = mirrors(&image, &link.name);
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        let is_promoting = mirrors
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
        }
    }

    pub fn metrics(&self) -> LinkMetrics {
        let image = self.image();
        let mut metrics = LinkMetrics {
            copied_bytes: self.copied_bytes.load(Ordering::Relaxed),
            problems: self
                .reports
                .lock()
                .values()
                .map(|report| report.problems.len())
                .sum(),
            ..LinkMetrics::default()
        };
        for link in image.links().all() {
            let failed = image
                .links()
                .mirrors_of(&link.name)
                .filter(|m| m.state == MirrorState::Failed);
            metrics.problems += if self.node.is_first_broker() {
                failed.count()
            } else {
                0
            };
            for (name, at) in self.own_progress(&link.name) {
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
    let is_failed = mirror.state == MirrorState::Failed;
    let mut status = MirrorStatus {
        topic: topic.name.to_string(),
        state: mirror.state.name().into(),
        partitions: topic.partitions.len(),
        offsets: 0,
        lag: (mirror.is_read_only() && !is_failed).then_some(0),
        open_transactions: Vec::new(),
        problem: mirror.reason.clone().filter(|_| is_failed),
        cancellation: mirror.reason.clone().filter(|_| !is_failed),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_a_limit_in_bytes_and_counts_what_it_leaves_out() {
        let group = GroupStatus {
            group: "g".repeat(1 << 20),
            state: String::new(),
        };
        let report = SyncReport {
            problems: vec!["p".repeat(30_000); 5],
            groups: vec![group; 5],
            ..SyncReport::default()
        }
        .shortened();
        assert_eq!(report.groups.len(), 3);
        assert_eq!(
            report.problems[2..],
            [
                "3 more problem(s) are not shown",
                "2 more group(s) are not shown"
            ]
        );
    }

    #[test]
    fn the_line_of_an_interrupted_link_has_a_limit_and_is_logged_once() {
        let mut report = SyncReport::default();
        let reason = "€".repeat(1 << 20);
        let line = report.interrupt(&reason).unwrap().to_owned();
        assert!(line.ends_with("€…") && line.len() <= MAX_LINE_BYTES + "…".len());
        assert_eq!(report.interrupt(&reason), None);
        assert_eq!(report.problems, [line]);
    }
}
