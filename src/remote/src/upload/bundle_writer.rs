//! Writes one segment bundle, and commits it together with its segments.
//!
//! | last step before a crash | left behind | who repairs |
//! |---|---|---|
//! | announced, or uploaded | an unfinished bundle | its broker abandons it, or the collector while that is down |
//! | committed | dead bytes, for each segment that was rejected | the other segments move out |

use std::collections::BTreeMap;

use strandline_metadata::controller::{Answer, BundleCommand, Refusal, TierRequest};
use strandline_metadata::{BundleState, SegmentBundle};
use strandline_node::Node;
use strandline_quorum::SubmitError;
use strandline_tiering::bundle::BundleBuilder;
use strandline_tiering::upload::{MemoryReservation, Uploader};
use strandline_types::{BrokerId, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicIdPartition};
use tokio::sync::MutexGuard;
use uuid::Uuid;

use crate::{RemoteLogError, Tier, ensure};

/// The records of one bundle's command.
pub(crate) const MAX_BUNDLE_ENTRIES: usize = 8192;

pub struct SegmentBundleWriter<'a> {
    node: &'a Node,
    uploader: Uploader,
    pub id: RemoteLogSegmentId,
    builder: BundleBuilder,
    requests: Vec<TierRequest>,
    _held: (MutexGuard<'a, ()>, MemoryReservation),
}

/// The id of a segment in a bundle that is announced.
pub fn member_id(bundle: RemoteLogSegmentId) -> RemoteLogSegmentId {
    RemoteLogSegmentId::numbered(bundle.upload_number(), Uuid::new_v4())
}

impl Tier {
    /// Waits until this broker writes no bundle, and abandons those that it has left unfinished.
    pub(crate) async fn bundle_turn(&self, node: &Node) -> Result<MutexGuard<'_, ()>, SubmitError> {
        let turn = self.bundle_turn.lock().await;
        for bundle in node.quorum.image().bundles() {
            if bundle.state == BundleState::Started && bundle.broker_id.0 == node.id() {
                let command = BundleCommand::Abandon(bundle.id);
                node.quorum.submit(command.into()).await?;
            }
        }
        Ok(turn)
    }
}

impl<'a> SegmentBundleWriter<'a> {
    pub async fn begin(
        node: &'a Node,
        tier: &'a Tier,
        storage_class: Option<&'static str>,
        log_bytes: u64,
    ) -> Result<Self, RemoteLogError> {
        let turn = tier.bundle_turn(node).await?;
        ensure(tier.is_owned(), RemoteLogError::Overtaken)?;
        let id = node.quorum.image().next_segment_id(Uuid::new_v4());
        let bundle =
            SegmentBundle::started(id, tier.uploader.store_id.clone(), BrokerId(node.id()));
        let command = BundleCommand::Start(bundle.clone());
        node.quorum.submit(command.into()).await?;
        let held = (turn, tier.uploader.memory.reserve(log_bytes).await);
        Ok(Self {
            node,
            uploader: tier.uploader.with_storage_class(storage_class),
            id,
            builder: BundleBuilder::new(bundle, log_bytes),
            requests: Vec::new(),
            _held: held,
        })
    }

    /// `request` gets the entry with its extents.
    pub fn add(
        &mut self,
        entry: RemoteLogSegmentMetadata,
        log: &[u8],
        side: &[u8],
        request: impl FnOnce(RemoteLogSegmentMetadata) -> TierRequest,
    ) {
        let meter = &self.uploader.store.meter;
        meter.note_bundled(entry.partition.topic_id, log.len() as u64);
        self.requests
            .push(request(self.builder.add(entry, log, side)));
    }

    /// Returns the partitions with a segment that the controller has rejected.
    pub async fn finish(self) -> Result<BTreeMap<TopicIdPartition, Refusal>, RemoteLogError> {
        let requests = self.requests;
        let partitions: Vec<_> = requests.iter().map(|request| request.partition).collect();
        let (bundle, bytes) = self.builder.finish();
        if !partitions.is_empty() {
            self.uploader.upload_object(&bundle.object(), bytes).await?;
        }
        let command = BundleCommand::Finish(bundle, requests);
        let Answer::Results(results) = self.node.quorum.submit(command.into()).await?.answer else {
            return Err(RemoteLogError::Overtaken);
        };
        let results = partitions.into_iter().zip(results).rev();
        let rejected = results.filter_map(|(partition, result)| Some((partition, result.err()?)));
        Ok(rejected.collect())
    }
}
