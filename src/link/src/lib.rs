//! Cluster links: mirrors of another cluster's topics, at the same offsets (ADR 82).
//!
//! A link only reads its source, as a consumer. A mirror's log end offset is its only checkpoint.
//!
//! | module | job |
//! |---|---|
//! | `copier` | decides which batches continue a mirror; pure |
//! | `fetcher`, `round`, `session`, `slot`, `gaps` | copy the partitions that this broker leads |
//! | `selection`, `durability` | decide which names are copied, and how a mirror is replicated; pure |
//! | `readiness` | the objections to a promotion; pure |
//! | `sync`, `report`, `groups`, `commits`, `promotion` | the first broker follows topics, settings and committed offsets |
//! | `comparison` | decides whether a mirror has the records of its source; pure |
//! | `source`, `survey` | the client of the other cluster |
//! | `operations`, `status`, `verify`, `switchover`, `repair`, `divergence`, `access` | the commands of an operator |

mod access;
mod commits;
mod comparison;
mod copier;
mod divergence;
mod durability;
mod fetcher;
mod gaps;
mod groups;
mod operations;
mod promotion;
mod readiness;
mod repair;
mod report;
mod round;
mod selection;
mod session;
mod slot;
mod source;
mod status;
mod survey;
mod switchover;
mod sync;
mod verify;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use strandline_cluster::membership::TopicCreator;
use strandline_coordinator_runtime::groups::Groups;
use strandline_metadata::features::{LEVEL_5, STRANDLINE_VERSION, check_level};
use strandline_metadata::link::{Link, LinkAction, LinkCommand, PartitionFault};
use strandline_metadata::{ClusterImage, CommandExtension, ControllerCommand};
use strandline_node::Node;
use strandline_quorum::SubmitError;
use strandline_remote::Tier;
use strandline_replica::BrokerConnections;
use strandline_replica::partition::PartitionManager;
use strandline_types::sync::Mutex;
use strandline_types::{TopicId, TopicIdPartition};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

pub use access::AccessCopy;
pub use commits::{CopyOffsets, CopyShareOffsets};
pub use operations::{LinkPlan, PlannedTopic};
pub use report::SyncRequest;
pub use source::check_sources;
pub use status::{GroupStatus, LinkMetrics, LinkStatus, MirrorStatus, ProgressRequest};
pub use verify::{LocalFetch, VerifiedTopic};
#[doc(hidden)]
pub use {
    divergence::MirrorBatchRequest,
    gaps::ReadersRequest,
    operations::LinkChange,
    readiness::Objection,
    repair::{PartitionRepair, RepairRequest},
    switchover::{PromotionPlan, PromotionRequest},
    verify::{VerifyProgress, VerifyRequest},
};

use self::fetcher::Fetcher;
use self::report::Reports;
use self::slot::{CopyProgress, Slot};
use self::sync::{Synchroniser, caught_up_ms, mirrors};
use self::verify::Verifications;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    #[error("{0}")]
    Invalid(String),
    #[error("link {0} does not exist")]
    NotFound(String),
    #[error("the source: {0}")]
    Source(String),
    #[error(transparent)]
    Commit(#[from] SubmitError),
    #[error("{0} is no mirror of link {1}")]
    #[doc(hidden)]
    NoMirror(String, String),
    /// Another broker does not respond.
    #[error("{0}")]
    #[doc(hidden)]
    Unavailable(String),
}

pub struct Links {
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    connections: Arc<BrokerConnections>,
    groups: Arc<Groups>,
    topics: Arc<TopicCreator>,
    tier: Option<Arc<Tier>>,
    /// Of the partitions that this broker copies, by link.
    progress: Mutex<HashMap<String, HashMap<TopicIdPartition, CopyProgress>>>,
    /// Only the first broker has these.
    reports: watch::Sender<Reports>,
    verifications: Verifications,
    copied_bytes: AtomicU64,
}

fn controller_command(command: LinkCommand) -> ControllerCommand {
    ControllerCommand::Extension(CommandExtension::Link(Box::new(command)))
}

impl Links {
    pub fn new(
        node: Arc<Node>,
        partitions: Arc<PartitionManager>,
        connections: Arc<BrokerConnections>,
        groups: Arc<Groups>,
        topics: Arc<TopicCreator>,
        tier: Option<Arc<Tier>>,
    ) -> Self {
        Self {
            node,
            partitions,
            connections,
            groups,
            topics,
            tier,
            progress: Mutex::default(),
            reports: watch::Sender::default(),
            verifications: Verifications::default(),
            copied_bytes: AtomicU64::new(0),
        }
    }

    /// Each link has its own task, so a source that hangs delays no other.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut images = self.node.quorum.subscribe();
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<_, AbortHandle>::new();
        loop {
            let image = images.borrow_and_update().clone();
            running.retain(|(name, source): &(String, String), task| {
                let link = image.links().link(name);
                let exists = link.is_some_and(|link| link.source_cluster_id == *source);
                if !exists {
                    task.abort();
                    self.progress.lock().remove(name);
                    self.reports.send_modify(|all| all.forget(name));
                }
                exists
            });
            while tasks.try_join_next().is_some() {}
            for link in image.links().all() {
                let key = (link.name.clone(), link.source_cluster_id.clone());
                running.entry(key).or_insert_with(|| {
                    let fetcher = Fetcher::new(self.clone(), link.clone());
                    let synchroniser = Synchroniser::new(self.clone(), link.name.clone());
                    tasks.spawn(async { tokio::join!(fetcher.run(), synchroniser.run()) })
                });
            }
            drop(image);
            if !matches!(
                stop.run_until_cancelled(images.changed()).await,
                Some(Ok(()))
            ) {
                return tasks.shutdown().await;
            }
        }
    }

    pub async fn commit(&self, command: LinkCommand) -> Result<(), LinkError> {
        self.check_level(&command)?;
        let notes = match &command {
            LinkCommand::Act(LinkAction::Pause, link, topic) => {
                self.caught_up_notes(link, topic.as_deref()).await
            }
            _ => Vec::new(),
        };
        let submit = |command| self.node.quorum.submit_command(controller_command(command));
        submit(command).await?;
        for note in notes {
            // Without its note, a mirror counts its lag from an earlier time, which is safe.
            if submit(note).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// A pause makes the leaders forget when they were last caught up. The committed time may be hours
    /// older, and would fail a mirror whose source then compacts with a short `delete.retention.ms`.
    async fn caught_up_notes(&self, link: &str, only: Option<&str>) -> Vec<LinkCommand> {
        let progress = self.gather_progress(link).await;
        let image = self.image();
        let mut mirrors = mirrors(&image, link);
        mirrors.retain(|(_, topic)| only.is_none_or(|only| *topic.name == *only));
        let notes = mirrors.into_iter().filter_map(|(mirror, topic)| {
            let time_ms = caught_up_ms(topic, &progress);
            (time_ms > mirror.caught_up_ms).then_some(LinkCommand::NoteCaughtUp(topic.id, time_ms))
        });
        notes.collect()
    }

    /// A controller of an earlier release would not know the command, or would drop its new fields.
    fn check_level(&self, command: &LinkCommand) -> Result<(), LinkError> {
        let checked = check_level(&self.image(), [command.level()].into_iter());
        Ok(checked.map_err(SubmitError::Refused)?)
    }

    fn has_level_5(&self) -> bool {
        self.image().feature_level(STRANDLINE_VERSION) >= LEVEL_5
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.node.quorum.image()
    }

    fn link(&self, name: &str) -> Result<Arc<Link>, LinkError> {
        let link = self.image().links().link(name).cloned();
        link.ok_or_else(|| LinkError::NotFound(name.to_owned()))
    }

    /// As [`Self::fail`]. Below level 5, the whole mirror fails.
    async fn fail_partition(&self, slot: &Slot, fault: PartitionFault) {
        let (id, name) = (slot.partition.id(), &slot.partition.topic_partition);
        let reason = format!("partition {}: {}", id.partition, fault.reason);
        if !self.has_level_5() {
            return self.fail(id.topic_id, &name.topic, reason).await;
        }
        let command = LinkCommand::FailPartition(id, slot.leader_epoch, fault);
        if self.commit(command).await.is_ok() {
            tracing::error!(
                topic = &*name.topic,
                reason,
                "a mirror has failed, and keeps its records"
            );
        }
    }

    /// If the commit fails, the next check finds the same fault.
    async fn fail(&self, id: TopicId, topic: &str, reason: String) {
        if self
            .commit(LinkCommand::Fail(id, reason.clone()))
            .await
            .is_ok()
        {
            tracing::error!(topic, reason, "a mirror has failed, and keeps its records");
        }
    }
}
