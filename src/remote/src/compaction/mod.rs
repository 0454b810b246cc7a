//! A leader's rewrites of remote segments: compaction (ADR 68), merges of bundled segments (ADR 69),
//! and conversions (ADR 92). The decisions are in `tiering::{compaction, bundle, conversion}`.
//!
//! | last step before a crash | left behind | who repairs |
//! |---|---|---|
//! | output written to the disk | a scratch file | the next start |
//! | output announced, or uploaded | an unfinished entry | the next leader abandons it |
//! | some outputs committed | a log whose front is compacted | the next round |
//! | round committed | released inputs | the garbage collector |

mod conversion;
pub(crate) mod conversion_turns;
mod input;
pub(crate) mod merging;
mod output;
pub(crate) mod rounds;
mod staging;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use strandline_metadata::controller::{TierAction, TierRequest, leads_tier, tiering_epoch};
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, RemoteLogImage};
use strandline_node::Node;
use strandline_node::runtime::clock::monotonic;
use strandline_node::tasks::Incomplete;
use strandline_node::telemetry::log_limit::LogLimit;
use strandline_replica::partition::Partition;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LeaderEpoch, RemoteLogSegmentMetadata, TopicIdPartition};

use self::staging::StagedInputs;
use crate::upload::back_off::BackOff;
use crate::upload::replica::leader_of;
use crate::{RemoteLogError, RemoteLogManager, ensure};

/// An attempt may read a whole log, so it waits longer than other steps after repeated failures.
const BACK_OFF_FACTOR: u32 = 10;

#[derive(Default)]
pub struct RewriteStats {
    pub rounds: AtomicU64,
    pub compacted_bytes: AtomicU64,
    pub merged_bytes: AtomicU64,
}

/// The partitions with a rewrite in progress, by their keys.
#[derive(Default)]
pub(crate) struct Rewriting(Mutex<HashSet<u64>>);

struct RewriteClaim<'a>(&'a Rewriting, u64);

impl Rewriting {
    pub fn contains(&self, partition: &Partition) -> bool {
        self.0.lock().contains(&partition.key())
    }

    fn claim(&self, partition: &Partition) -> Result<RewriteClaim<'_>, RemoteLogError> {
        let is_free = self.0.lock().insert(partition.key());
        ensure(is_free, RemoteLogError::Overtaken)?;
        Ok(RewriteClaim(self, partition.key()))
    }
}

impl Drop for RewriteClaim<'_> {
    fn drop(&mut self) {
        let Self(rewriting, key) = self;
        rewriting.0.lock().remove(key);
    }
}

/// One partition, and the metadata on which its leader has decided.
#[derive(Clone)]
pub(crate) struct Rewriter<'a> {
    manager: &'a RemoteLogManager,
    partition: Arc<Partition>,
    image: Arc<ClusterImage>,
    leader: (BrokerId, LeaderEpoch),
    staged: Option<Arc<StagedInputs>>,
}

impl<'a> Rewriter<'a> {
    /// `None` unless this broker may rewrite the partition's remote segments.
    fn of(manager: &'a RemoteLogManager, partition: Arc<Partition>) -> Option<Self> {
        let leader = (BrokerId(manager.node.id()), partition.leader_epoch());
        let image = manager.node.quorum.image();
        image.remote_log(partition.id())?;
        let is_allowed = image.feature_level(STRANDLINE_VERSION) >= LEVEL_3
            && !image.recovery().pauses_retention();
        Some(Self {
            manager,
            partition,
            image,
            leader,
            staged: None,
        })
        .filter(|rewriter| is_allowed && rewriter.is_current())
    }

    fn request(&self, action: TierAction) -> TierRequest {
        TierRequest::new(&self.image, self.partition.id(), self.leader, action)
    }

    async fn commit(&self, action: TierAction) -> Result<(), RemoteLogError> {
        self.manager.commit(self.request(action).into()).await
    }

    fn is_current(&self) -> bool {
        let id = self.partition.id();
        let epoch = tiering_epoch(&self.image, id);
        self.partition.is_leader()
            && !self.partition.is_taking_over()
            && self.manager.tier.is_owned()
            && leads_tier(&self.manager.node.quorum.image(), id, self.leader, epoch)
    }

    /// The remote log as it is now.
    fn log(&self) -> Arc<RemoteLogImage> {
        let image = self.manager.node.quorum.image();
        let log = image.remote_state(self.partition.id());
        log.cloned().unwrap_or_default()
    }

    fn check_inputs(&self, inputs: &[RemoteLogSegmentMetadata]) -> Result<(), RemoteLogError> {
        let log = self.log();
        let mut inputs = inputs.iter();
        let are_current = inputs.all(|input| log.get(input.base_offset, input.id) == Some(input));
        ensure(are_current, RemoteLogError::Overtaken)
    }

    /// Gives the segments of each manifest page with one of `inputs` entries of their own.
    async fn expand_pages(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
    ) -> Result<(), RemoteLogError> {
        let log = self.log();
        for action in self.manager.tier.page_expansions(&log, inputs).await? {
            self.commit(action).await?;
        }
        Ok(())
    }

    fn topic(&self) -> &str {
        &self.partition.topic_partition.topic
    }
}

/// The back-off and the reports of one kind of rewrite.
pub(crate) struct Failures {
    work: &'static str,
    back_off: BackOff<TopicIdPartition>,
    lines: LogLimit<TopicIdPartition>,
}

impl Failures {
    fn new(work: &'static str) -> Self {
        Self {
            work,
            back_off: BackOff::default(),
            lines: LogLimit::default(),
        }
    }

    /// The leaders that do not back off.
    fn due_partitions(&mut self, manager: &RemoteLogManager) -> Vec<Arc<Partition>> {
        let image = manager.node.quorum.image();
        let has_segments = |id: &_| {
            let log = image.partition(*id).and(image.remote_log(*id));
            log.is_some_and(|log| log.readable().next().is_some())
        };
        self.back_off.retain(has_segments);
        let mut partitions = manager.partitions.all();
        partitions.retain(|partition| partition.is_leader());
        partitions.retain(|partition| self.back_off.is_due(&partition.id(), monotonic()));
        partitions
    }

    fn result(&self, node: &Node) -> Result<(), Incomplete> {
        let image = node.quorum.image();
        let is_led = |id: &_| leader_of(&image, *id) == Some(BrokerId(node.id()));
        let failed = self.back_off.count(is_led);
        Incomplete::check(failed, "partition(s) wait for a retry")
    }

    fn note(&mut self, rewriter: &Rewriter<'_>, result: Result<(), RemoteLogError>) {
        let tier = &rewriter.manager.tier;
        let partition = &rewriter.partition.topic_partition;
        let id = rewriter.partition.id();
        match result {
            Ok(()) => {
                if self.back_off.forget(&id) {
                    tier.status
                        .update(partition, |status| status.note_rewrite(self.work, None));
                }
            }
            Err(error)
                if matches!(error, RemoteLogError::Overtaken)
                    || !rewriter.is_current()
                    || tier.uploader.stop.is_cancelled() =>
            {
                tracing::debug!(%partition, step = self.work, %error, "a rewrite has ended early");
            }
            Err(error) => {
                let policy = rewriter.manager.retry_policy(BACK_OFF_FACTOR);
                let delay_ms = self.back_off.failed(&id, policy, monotonic());
                tier.count_failed_step();
                if let Some(suppressed) = self.lines.line(id, monotonic()) {
                    tracing::warn!(%partition, step = self.work, %error, delay_ms, suppressed, "a tiered storage step failed and is retried");
                }
                tier.status.update(partition, |status| {
                    status.note_rewrite(self.work, Some((error.to_string(), delay_ms)));
                });
            }
        }
    }
}
