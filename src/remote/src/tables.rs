//! Runs the publishers of the Iceberg tables (`tiering::table`), and reports the tables to operators.
//!
//! The broker that collects garbage publishes every table. Each table has a task of its own, so a
//! large or a failing one delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::StreamExt;
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_metadata::features::{LEVEL_5, STRANDLINE_VERSION};
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_node::tasks::{Scope, Task};
use strandline_tiering::ownership::Purpose;
use strandline_tiering::store::RemoteStore;
use strandline_tiering::table::{
    Condition, PublishedTable, Publisher, TableError, TableSummary, drop_other_tables, load_table,
};
use strandline_types::TopicId;
use strandline_types::sync::Mutex;
use thiserror::Error;
use tokio_util::task::AbortOnDropHandle;

use crate::{OwnershipError, Tier, recheck};

/// A publisher looks this often whether its interval has become shorter, and retries after this time.
const TICK: Duration = Duration::from_secs(5);
/// A table stays behind if its topic and all Parquet files are deleted while no broker publishes.
const LATE_LISTING_INTERVALS: u32 = 10;
const STATUSES_AT_ONCE: usize = 32;
/// For all tables together, because operators ask for the status during an outage.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// A table counts as behind after three intervals, but not before this time.
const MIN_LAG_MS: i64 = 10_000;

#[doc(hidden)]
#[derive(Debug, Error)]
pub enum PublishError {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error(
        "the bucket has lost some of its metadata; queries fail until they are written again, within ten intervals"
    )]
    Lost,
    #[error("the time for reading all tables, {} s, has passed", STATUS_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the table of {0} is not up to date: {1}")]
    OfTopic(Arc<str>, Arc<Self>),
}

struct RunningPublisher {
    topic: Arc<str>,
    /// Of the last update.
    error: Arc<Mutex<Option<Arc<PublishError>>>>,
    _task: AbortOnDropHandle<()>,
}

#[doc(hidden)]
pub struct TablePublishing {
    node: Arc<Node>,
    tier: Arc<Tier>,
    publishers: BTreeMap<TopicId, RunningPublisher>,
    /// The image from which `publishers` follow. `None` while another broker publishes.
    seen: Option<Arc<ClusterImage>>,
    /// The bucket may have a table whose topic no longer has one.
    has_dropped_tables: bool,
    /// Since when this broker publishes, until it has looked for tables that its predecessor has left.
    unlisted_since: Option<Instant>,
}

impl TablePublishing {
    pub fn new(node: Arc<Node>, tier: Arc<Tier>) -> Self {
        Self {
            node,
            tier,
            publishers: BTreeMap::new(),
            seen: None,
            has_dropped_tables: false,
            unlisted_since: None,
        }
    }

    fn follow(&mut self, image: Arc<ClusterImage>) {
        let topics: BTreeMap<_, _> = image.table_topics().map(|t| (t.id, &t.name)).collect();
        if self.seen.is_none() && image.feature_level(STRANDLINE_VERSION) >= LEVEL_5 {
            self.unlisted_since = Some(Instant::now());
        }
        // A cluster without Parquet files lists later, and only once.
        self.has_dropped_tables |= match self.seen {
            Some(_) => self.publishers.keys().any(|id| !topics.contains_key(id)),
            None => !topics.is_empty() || !topics_with_parquet(&image).is_empty(),
        };
        self.publishers.retain(|id, _| topics.contains_key(id));
        for (id, name) in topics {
            self.publishers.entry(id).or_insert_with(|| {
                let error = Arc::default();
                let work = publish(self.node.clone(), self.tier.clone(), id, Arc::clone(&error));
                RunningPublisher {
                    topic: name.clone(),
                    error,
                    _task: self.tier.spawn(work),
                }
            });
        }
        self.seen = Some(image);
    }

    async fn drop_tables(&self) -> Result<(), PublishError> {
        let tier = &self.tier;
        for (id, store) in tier.store.all().filter(|(_, store)| store.is_owned()) {
            let is_own = id == tier.uploader.store_id.as_deref();
            let is_kept = |topic| is_own && self.node.quorum.image().has_table(topic);
            drop_other_tables(store, is_kept, Box::pin(confirm(&self.node, id, store))).await?;
        }
        Ok(())
    }
}

impl Task for TablePublishing {
    const NAME: &str = "tables";
    const SCOPE: Scope = Scope::FirstBroker;
    const BACKOFF: Option<(Duration, Duration)> =
        Some((Duration::from_secs(1), Duration::from_secs(10)));
    /// A store that fails for a moment only delays a table.
    const QUIET_FAILURES: u32 = 5;
    type Error = PublishError;

    async fn run(&mut self, node: &Node) -> Result<(), PublishError> {
        let image = node.quorum.image();
        if !self.tier.is_owned() || image.recovery().is_read_only() {
            self.stand_by();
            return Ok(());
        }
        if !self
            .seen
            .as_ref()
            .is_some_and(|seen| Arc::ptr_eq(seen, &image))
        {
            self.follow(image);
        }
        let interval_ms = node.config().number_of(keys::STRANDLINE_TABLE_INTERVAL_MS);
        let delay =
            Duration::from_millis(interval_ms.max(0) as u64).saturating_mul(LATE_LISTING_INTERVALS);
        let is_due = |since: &mut Instant| since.elapsed() >= delay;
        self.has_dropped_tables |= self.unlisted_since.take_if(is_due).is_some();
        if self.has_dropped_tables {
            self.drop_tables().await?;
            self.has_dropped_tables = false;
        }
        let failed = self.publishers.values().find_map(|publisher| {
            let error = publisher.error.lock().clone()?;
            Some(PublishError::OfTopic(publisher.topic.clone(), error))
        });
        failed.map_or(Ok(()), Err)
    }

    fn stand_by(&mut self) {
        self.publishers.clear();
        self.seen = None;
    }
}

/// No snapshot of the quorum names a table's metadata, so their deletion needs no new generation.
async fn confirm(node: &Node, id: Option<&str>, store: &RemoteStore) -> Result<(), PublishError> {
    recheck(store, id, &node.quorum, Purpose::Verify).await?;
    Ok(())
}

/// Never returns.
async fn publish(
    node: Arc<Node>,
    tier: Arc<Tier>,
    topic: TopicId,
    error: Arc<Mutex<Option<Arc<PublishError>>>>,
) {
    let duration = |key| Duration::from_millis(node.config().number_of(key).max(0) as u64);
    let mut publisher = Publisher::new(topic);
    loop {
        let updating = async {
            let image = node.quorum.image();
            if !image.has_table(topic) || !node.is_first_broker() {
                return Ok(());
            }
            publisher.update(&tier.tables, &image, now_ms()).await?;
            let expired = publisher.expired(duration(keys::STRANDLINE_TABLE_FILE_RETENTION_MS));
            let id = tier.uploader.store_id.as_deref();
            if let Some(store) = tier.store.named(id).filter(|_| !expired.is_empty()) {
                confirm(&node, id, store).await?;
                publisher.delete(&tier.tables, expired).await?;
            }
            Ok(())
        };
        let result: Result<(), PublishError> = updating.await;
        let has_failed = result.is_err();
        *error.lock() = result.err().map(Arc::new);
        let ended = Instant::now();
        while let Some(left) =
            duration(keys::STRANDLINE_TABLE_INTERVAL_MS).checked_sub(ended.elapsed())
        {
            tokio::time::sleep(left.min(TICK)).await;
            if has_failed {
                break;
            }
        }
    }
}

/// The topics that have a Parquet file in any state.
fn topics_with_parquet(image: &ClusterImage) -> BTreeSet<TopicId> {
    let logs = image.remote_logs();
    let logs = logs.filter(|(_, log)| log.segments().any(|e| e.id.format().is_parquet()));
    logs.map(|(partition, _)| partition.topic_id).collect()
}

/// A topic that has a table, or whose Parquet files are being converted back.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableStatus {
    pub topic: String,
    pub has_table: bool,
    /// The URL of the table's folder.
    pub location: Option<String>,
    /// `None` before the first version, and with an `error`.
    pub table: Option<TableSummary>,
    pub error: Option<String>,
    /// The remote segments, and at most how many of them are Parquet files.
    pub segments: u64,
    pub parquet_segments: u64,
    /// The segments that do not have the topic's format yet. This is an estimate if the table is outdated or unchecked.
    pub unconverted_segments: u64,
    /// The time of an upload that the table should have had for some intervals, and lacks.
    pub behind_since_ms: Option<i64>,
    /// The remote segments have changed since the table was written.
    pub is_outdated: bool,
    /// The time has not sufficed to compare the table with the bucket and with the remote segments.
    pub is_unchecked: bool,
    /// `remote.log.copy.disable` keeps segments from being converted or rewritten.
    pub is_paused: bool,
    /// The same for a restore that is not finished.
    pub waits_for_restore: bool,
}

impl Tier {
    /// The current version of a topic's table. Call this on the store's threads.
    #[doc(hidden)]
    pub async fn table(&self, topic: TopicId) -> Result<Option<PublishedTable>, TableError> {
        load_table(&self.tables, topic).await
    }

    /// Of the topics for which `is_wanted` holds, by name. Call this on the store's threads.
    #[doc(hidden)]
    pub async fn table_statuses(
        &self,
        image: &ClusterImage,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<TableStatus> {
        let mut ids = topics_with_parquet(image);
        ids.extend(image.table_topics().map(|topic| topic.id));
        let topics = ids.into_iter().filter_map(|id| image.topic_by_id(id));
        let topics = topics.filter(|topic| is_wanted(&topic.name));
        let deadline = tokio::time::Instant::now() + STATUS_TIMEOUT;
        let reads: Vec<_> = topics
            .map(|topic| self.table_status(image, topic.id, &topic.name, deadline))
            .collect();
        let reads = futures::stream::iter(reads).buffer_unordered(STATUSES_AT_ONCE);
        // A check lists a table's folder. No read waits for a check, and no check for another table's read.
        let (sender, read) = futures::channel::mpsc::unbounded();
        let checks = read.map(|(mut status, table)| async move {
            if let Some(table) = table {
                self.check_table(image, table, &mut status, deadline).await;
            }
            status
        });
        let checks = checks
            .buffer_unordered(STATUSES_AT_ONCE)
            .collect::<Vec<_>>();
        let (_, mut statuses) = tokio::join!(reads.map(Ok).forward(sender), checks);
        statuses.retain(|status| status.has_table || status.parquet_segments > 0);
        statuses.sort_by(|a, b| a.topic.cmp(&b.topic));
        statuses
    }

    async fn check_table(
        &self,
        image: &ClusterImage,
        (id, table): (TopicId, PublishedTable),
        status: &mut TableStatus,
        deadline: tokio::time::Instant,
    ) {
        let check = tokio::time::timeout_at(deadline, self.tables.condition(image, id, &table));
        let error = match check.await {
            Ok(Ok(Condition::Incomplete)) => PublishError::Lost,
            Ok(Err(error)) => error.into(),
            checked => {
                status.is_outdated = matches!(checked, Ok(Ok(Condition::Outdated)));
                status.is_unchecked = checked.is_err();
                return;
            }
        };
        status.error = Some(error.to_string());
        (status.table, status.behind_since_ms) = (None, None);
    }

    /// Also returns the table, which is not checked yet.
    async fn table_status(
        &self,
        image: &ClusterImage,
        id: TopicId,
        name: &str,
        deadline: tokio::time::Instant,
    ) -> (TableStatus, Option<(TopicId, PublishedTable)>) {
        let is_copy_disabled = image.topic_configs(name).get("remote.log.copy.disable");
        let mut status = TableStatus {
            topic: name.to_owned(),
            has_table: image.has_table(id),
            is_paused: is_copy_disabled
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            waits_for_restore: image.recovery().pauses_retention(),
            ..TableStatus::default()
        };
        let wanted = image.remote_format(id);
        let logs = image.remote_states_of(id);
        let entries = logs.flat_map(|(_, log)| {
            let log_start = log.tiering().unwrap_or_default().log_start_offset;
            log.readable().filter(move |one| one.end_offset > log_start)
        });
        let entries: Vec<_> = entries.filter(|entry| !entry.is_gap()).collect();
        for entry in &entries {
            let (count, format) = (entry.segment_count(), entry.id.format());
            status.segments += count;
            status.parquet_segments += count * u64::from(format.is_parquet());
            status.unconverted_segments += count * u64::from(format != wanted);
        }
        let mut published = None;
        if status.has_table {
            match tokio::time::timeout_at(deadline, self.table(id)).await {
                Ok(Ok(table)) => published = table,
                Ok(Err(error)) => status.error = Some(error.to_string()),
                Err(_) => status.error = Some(PublishError::TimedOut.to_string()),
            }
        }
        if let Some(table) = &published {
            let location = table.metadata.get("location").and_then(|url| url.as_str());
            status.location = location.map(str::to_owned);
            status.table = table.summary();
        }
        if let Some(table) = &status.table {
            // A page has the format of its first Parquet file, and the table knows its other segments.
            // The table may be older than a conversion or a merge.
            let possible = entries
                .iter()
                .filter(|entry| entry.page().is_some() || entry.id.format() != wanted);
            let possible = possible.map(|entry| entry.segment_count()).sum();
            let plain = table.plain_segments.min(possible);
            status.unconverted_segments = status.unconverted_segments.max(plain);
            let later = entries.iter().filter(|entry| {
                table.end_offsets.get(&entry.partition.partition) < Some(&entry.end_offset)
            });
            let interval_ms = self.table_interval_ms.load(Ordering::Relaxed);
            let due_ms = now_ms().saturating_sub(interval_ms.saturating_mul(3).max(MIN_LAG_MS));
            let oldest_ms = later.map(|entry| entry.event_timestamp_ms).min();
            let oldest_ms = oldest_ms.map(|ms| ms.max(table.updated_ms));
            status.behind_since_ms = oldest_ms.filter(|ms| *ms < due_ms);
        }
        (status, published.map(|table| (id, table)))
    }
}
