//! Gathers the small sealed segments of this broker's leaders, and uploads them in bundles. The queue holds no
//! records, and at most one request of each partition.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::ClusterImage;
use strandline_metadata::config::{BrokerConfig, keys, storage_class};
use strandline_metadata::controller::{TierAction, TierRequest, leads_tier};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::SubmitError;
use strandline_replica::partition::Partition;
use strandline_tiering::bundle::{BUNDLE_BYTES, BundleGroup, BundleRules};
use strandline_types::sync::Mutex;
use strandline_types::{RemoteLogSegmentMetadata, TimestampMs, TopicIdPartition};
use tokio::sync::{Notify, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::bundle_writer::{MAX_BUNDLE_ENTRIES, SegmentBundleWriter, member_id};
use super::copying::report_corruption;
use super::passes::RemoteLogManager;
use crate::RemoteLogError;
use crate::hung_disk::unless_hung;

/// A segment waits for others during this part of `segment.ms`, and for at most so many task intervals.
const WAIT_PARTS: i64 = 12;
const WAIT_INTERVALS: i64 = 10;
const MAX_WAIT_MS: i64 = 300_000;
/// Bundles are uploaded one at a time, so for a disk that fills up they take only the segments
/// whose requests cost more than their bytes.
const URGENT_LIMIT_BYTES: u64 = 1 << 20;

struct Waiting {
    partition: Arc<Partition>,
    requests: Vec<TierRequest>,
    bytes: u64,
    due: Instant,
    reply: oneshot::Sender<Result<(), RemoteLogError>>,
}

pub(crate) struct BundleQueue {
    /// The records of a full bundle. Other uploads keep a part of the memory.
    pub full_bytes: u64,
    limit_bytes: u64,
    min_partitions: usize,
    /// The partitions that this broker leads.
    led: Mutex<BTreeMap<BundleGroup, usize>>,
    waiting: Mutex<BTreeMap<BundleGroup, Vec<Waiting>>>,
    added: Notify,
}

fn entry_of(request: &TierRequest) -> Option<&RemoteLogSegmentMetadata> {
    match &request.action {
        TierAction::FinishUpload(entry) => Some(entry),
        _ => None,
    }
}

impl BundleQueue {
    pub fn new(config: &BrokerConfig) -> Self {
        Self {
            full_bytes: BUNDLE_BYTES
                .min(config.number_of(keys::STRANDLINE_REMOTE_COPY_MEMORY_BYTES) as u64 / 8 * 5),
            limit_bytes: config.number_of(keys::STRANDLINE_REMOTE_BUNDLE_SEGMENT_BYTES) as u64,
            min_partitions: config.number_of(keys::STRANDLINE_REMOTE_BUNDLE_MIN_PARTITIONS)
                as usize,
            led: Mutex::default(),
            waiting: Mutex::default(),
            added: Notify::new(),
        }
    }

    pub fn rules(&self, image: &ClusterImage, partition: &Partition) -> BundleRules {
        Self::rules_within(image, partition, self.limit_bytes)
    }

    fn rules_within(image: &ClusterImage, partition: &Partition, limit_bytes: u64) -> BundleRules {
        let class = storage_class(image.topic_configs(&partition.topic_partition.topic));
        BundleRules::new(&partition.config(), class, limit_bytes)
    }

    /// `None` if too few partitions could share a bundle with this one.
    pub fn rules_for_uploads(
        &self,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Option<BundleRules> {
        let limit_bytes = match image.requested_upload(partition.id()) {
            Some(_) => self.limit_bytes.min(URGENT_LIMIT_BYTES),
            None => self.limit_bytes,
        };
        let rules = Self::rules_within(image, partition, limit_bytes);
        let led = self.led.lock();
        (led.get(&rules.group) >= Some(&self.min_partitions)).then_some(rules)
    }

    pub fn count_leaders(&self, image: &ClusterImage, tiered: &[Arc<Partition>]) {
        let mut led = BTreeMap::new();
        let may_bundle = |partition: &&Arc<Partition>| {
            partition.is_leader()
                && !partition.config().cleanup_policy.compact
                && !image.remote_format(partition.id().topic_id).is_parquet()
        };
        for partition in tiered.iter().filter(may_bundle) {
            *led.entry(self.rules(image, partition).group).or_default() += 1;
        }
        *self.led.lock() = led;
    }

    /// Makes the bundles due that have a segment of one of these partitions.
    pub fn hasten(&self, is_urgent: impl Fn(&Partition) -> bool) {
        for queue in self.waiting.lock().values_mut() {
            if queue.iter().any(|one| is_urgent(&one.partition)) {
                queue
                    .iter_mut()
                    .for_each(|one| one.due = one.due.min(Instant::now()));
                self.added.notify_one();
            }
        }
    }

    /// The contents of the bundle that is due first, or else the time at which one is due.
    fn take(&self) -> Result<(BundleGroup, Vec<Waiting>), Option<Instant>> {
        let mut waiting = self.waiting.lock();
        let now = Instant::now();
        waiting.retain(|_, queue| !queue.is_empty());
        let bundles = waiting.iter_mut().filter_map(|(group, queue)| {
            let count = self.fitting(queue.iter().map(|one| (one.bytes, one.requests.len())));
            let due = queue.first()?.due;
            let is_full = count < queue.len();
            let due = if is_full { due.min(now) } else { due };
            Some((due, count, *group, queue))
        });
        match bundles.min_by_key(|(due, ..)| *due) {
            Some((due, count, group, queue)) if due <= now => {
                Ok((group, queue.drain(..count).collect()))
            }
            next => Err(next.map(|(due, ..)| due)),
        }
    }

    /// How many of the first members fill a bundle, given the bytes and the entries of each; at least one.
    pub fn fitting(&self, members: impl Iterator<Item = (u64, usize)>) -> usize {
        let mut all_bytes = 0;
        let mut all_entries = 0;
        members
            .take_while(|(bytes, entries)| {
                (all_bytes, all_entries) = (all_bytes + bytes, all_entries + entries);
                all_bytes <= self.full_bytes && all_entries <= MAX_BUNDLE_ENTRIES
            })
            .count()
            .max(1)
    }
}

impl RemoteLogManager {
    /// Returns when the segments are committed, or when an election, retention or disabling has overtaken them.
    pub(crate) async fn add_to_bundle(
        &self,
        partition: &Arc<Partition>,
        requests: Vec<TierRequest>,
    ) -> Result<(), RemoteLogError> {
        let queue = &self.bundles;
        let (reply, result) = oneshot::channel();
        let interval_key = keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS;
        let interval_ms = self.node.config().number_of(interval_key);
        let wait_ms = (partition.config().segment_ms / WAIT_PARTS)
            .min(interval_ms.saturating_mul(WAIT_INTERVALS))
            .min(MAX_WAIT_MS);
        let first = requests.first().cloned();
        let entries = requests.iter().filter_map(entry_of);
        let bytes = entries.map(RemoteLogSegmentMetadata::log_bytes).sum();
        let waiting = Waiting {
            partition: partition.clone(),
            requests,
            bytes,
            due: Instant::now() + Duration::from_millis(wait_ms.max(1) as u64),
            reply,
        };
        let group = queue.rules(&self.node.quorum.image(), partition).group;
        queue.waiting.lock().entry(group).or_default().push(waiting);
        queue.added.notify_one();
        let result = self.tier.uploader.stop.run_until_cancelled(result).await;
        let result = result.and_then(Result::ok);
        match result.ok_or(RemoteLogError::Stopping)? {
            Ok(()) => self.tier.status.note_copy(&partition.topic_partition),
            Err(error) if first.is_some_and(|first| self.is_current(partition, &first)) => {
                return Err(error);
            }
            Err(_) => {}
        }
        Ok(())
    }

    fn is_current(&self, partition: &Partition, request: &TierRequest) -> bool {
        let image = self.node.quorum.image();
        let leader = (request.broker_id, request.leader_epoch);
        leads_tier(&image, request.partition, leader, request.tiering_epoch)
            && entry_of(request)
                .is_some_and(|entry| entry.end_offset > partition.view().log_start_offset)
    }

    /// Never returns.
    pub(crate) async fn upload_bundles(&self) {
        loop {
            match self.bundles.take() {
                Err(None) => self.bundles.added.notified().await,
                Err(Some(due)) => {
                    drop(tokio::time::timeout_at(due, self.bundles.added.notified()).await);
                }
                Ok((group, members)) => {
                    let mut errors = self.upload_bundle(group, &members).await.map_err(Arc::new);
                    for member in members {
                        drop(member.reply.send(match &mut errors {
                            Ok(errors) => errors.remove(&member.partition.id()).map_or(Ok(()), Err),
                            Err(error) => Err(RemoteLogError::Bundle(error.clone())),
                        }));
                    }
                }
            }
        }
    }

    /// Returns the errors of single partitions, which hold up no others.
    async fn upload_bundle(
        &self,
        group: BundleGroup,
        members: &[Waiting],
    ) -> Result<BTreeMap<TopicIdPartition, RemoteLogError>, RemoteLogError> {
        let bytes = members.iter().map(|member| member.bytes).sum();
        let mut writer =
            SegmentBundleWriter::begin(&self.node, &self.tier, group.storage_class, bytes).await?;
        // One time for all, so that they fall into the same window of merges.
        let now = now_ms();
        let mut errors = BTreeMap::new();
        for member in members {
            let adding = self.add_member(&mut writer, member, now);
            if let Err(error) =
                unless_hung(&self.partitions, member.partition.log_dir(), adding).await
            {
                errors.insert(member.partition.id(), error);
            }
        }
        for (partition, rejection) in writer.finish().await? {
            errors.insert(partition, SubmitError::Refused(rejection).into());
        }
        Ok(errors)
    }

    /// Cancel safe: the bundle then has the first segments of the member.
    async fn add_member(
        &self,
        writer: &mut SegmentBundleWriter<'_>,
        member: &Waiting,
        event_timestamp_ms: TimestampMs,
    ) -> Result<(), RemoteLogError> {
        let partition = &member.partition;

        for request in &member.requests {
            let Some(entry) = entry_of(request).filter(|_| self.is_current(partition, request))
            else {
                continue;
            };
            let started = RemoteLogSegmentMetadata {
                id: member_id(writer.id),
                event_timestamp_ms,
                ..entry.clone()
            };
            let (files, check, _segment) = self.find_segment(partition, &started).await?;
            let uploader = self.tier.uploader.clone();
            let topic = partition.topic_partition.topic.clone();
            // Allocated on this task's own thread, so that the arenas of the blocking threads stay small.
            let mut log = Vec::with_capacity(started.log_bytes() as usize);
            let reading = spawn_blocking(move || {
                File::open(&files.log)?.read_to_end(&mut log)?;
                let described = uploader.describe(&started, &log, &files, check, Some(&topic));
                Ok::<_, std::io::Error>((log, described))
            });
            let (log, described) = reading.await??;
            let (entry, side) =
                described.inspect_err(|error| report_corruption(partition, error))?;
            writer.add(entry, &log, &side, |entry| TierRequest {
                action: TierAction::FinishUpload(entry),
                ..*request
            });
        }
        Ok(())
    }
}
