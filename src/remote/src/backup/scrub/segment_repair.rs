//! Repairs the local segments in which readers have met corrupt batches, from another replica or
//! from the bucket. Nothing is truncated: a batch without a copy stays, and is reported.
//!
//! A leader resigns only if an in-sync replica has served the offset, so replicas that share a
//! fault do not pass the leadership round.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_log::SegmentScan;
use strandline_metadata::controller::Command;
use strandline_net::Backoff;
use strandline_node::Node;
use strandline_node::tasks::{Incomplete, Task};
use strandline_replica::BrokerConnections;
use strandline_replica::partition::{Partition, PartitionManager};
use strandline_types::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use strandline_wire::batch::split_batches;

use crate::backup::peer::{CALL_TIMEOUT, READ_BYTES, Request, Response};
use crate::upload::replica::leader_of;
use crate::{RecoveryError, Tier};

const FIRST_RETRY: Duration = Duration::from_secs(1);
const LAST_RETRY: Duration = Duration::from_secs(60);
/// The longest run of corrupt batches that is repaired.
const MAX_COPY_BYTES: usize = 16 << 20;

pub struct SegmentRepairer {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    pub connections: Arc<BrokerConnections>,
    pub tier: Option<Arc<Tier>>,
}

#[derive(Clone, Copy, Debug)]
enum CopySource {
    Replica(BrokerId),
    Bucket,
}

#[derive(Default)]
struct PendingRepair {
    /// Halts at the corrupt batch, so a retry does not read the segment again.
    scan: Option<SegmentScan>,
    retry_at: Option<Instant>,
    backoff: Option<Backoff>,
    /// The epoch in which this broker led during the last attempt.
    led_in: Option<LeaderEpoch>,
}

/// Runs a [`SegmentRepairer`].
pub struct SegmentRepair {
    repairer: SegmentRepairer,
    pending: BTreeMap<PathBuf, PendingRepair>,
}

impl Task for SegmentRepair {
    const NAME: &str = "segment-repair";
    const INTERVAL: Duration = Duration::from_millis(250);
    /// Each segment has its own back-off and its own log line.
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn run(&mut self, _: &Node) -> Result<(), Incomplete> {
        self.repairer.pass(&mut self.pending).await;
        Incomplete::check(self.pending.len(), "corrupt segment(s) are not repaired")
    }
}

impl SegmentRepairer {
    pub fn into_task(self) -> SegmentRepair {
        SegmentRepair {
            repairer: self,
            pending: BTreeMap::new(),
        }
    }

    async fn pass(&self, pending: &mut BTreeMap<PathBuf, PendingRepair>) {
        let corrupt = &self.partitions.log_dirs.health.corrupt;
        for (path, name) in corrupt.all() {
            let repair = pending.entry(path.clone()).or_default();
            let partition = self.partitions.get(&name.topic, name.partition);
            let leads_in = partition
                .as_ref()
                .filter(|partition| partition.is_leader())
                .map(|partition| partition.leader_epoch());
            // A replica that is elected again resigns at once.
            let is_elected = leads_in.is_some() && leads_in != repair.led_in;
            if !is_elected && repair.retry_at.is_some_and(|at| Instant::now() < at) {
                continue;
            }
            repair.led_in = leads_in;
            // A replica that is being opened is not listed yet.
            if partition.is_none() && tokio::fs::try_exists(&path).await.unwrap_or(true) {
                continue;
            }
            if let Some(partition) = partition
                && let Err(error) = self
                    .repair_segment(&partition, &path, &mut repair.scan)
                    .await
            {
                tracing::error!(partition = %name, path = %path.display(), %error, "a corrupt segment is not repaired yet");
                let backoff = repair
                    .backoff
                    .get_or_insert_with(|| Backoff::new(FIRST_RETRY, LAST_RETRY));
                repair.retry_at = Instant::now().checked_add(backoff.next_pause());
            } else {
                pending.remove(&path);
                corrupt.forget(&path);
            }
        }
    }

    async fn repair_segment(
        &self,
        partition: &Partition,
        path: &Path,
        kept: &mut Option<SegmentScan>,
    ) -> Result<(), RecoveryError> {
        loop {
            let view = partition.view();
            let scan = kept.take().filter(|scan| scan.is_current(&view));
            let Some(mut scan) = scan.or_else(|| SegmentScan::of(&view, path)) else {
                return Ok(());
            };
            let (found, scan) =
                tokio::task::spawn_blocking(move || (scan.next_corruption(), scan)).await?;
            let Some(offset) = found? else {
                return Ok(());
            };
            if let Some(end_offset) = scan.gap_end()
                && self
                    .is_missing_everywhere(partition, offset..end_offset)
                    .await
            {
                tracing::warn!(partition = %partition.topic_partition, offset, end_offset, "no replica has these offsets, so readers skip them");
                scan.accept_gap();
                return Ok(());
            }
            let source = self
                .repair_batch(partition, kept.insert(scan), offset)
                .await?;
            tracing::warn!(partition = %partition.topic_partition, path = %path.display(), offset, ?source, "a corrupt batch was repaired; check the disk");
        }
    }

    /// `false` also if a replica or the bucket does not respond. A gap in a compacted log may be the
    /// cleaner's, so only the replicas that could lead instead are asked about it.
    async fn is_missing_everywhere(&self, partition: &Partition, offsets: Range<Offset>) -> bool {
        let image = self.node.quorum.image();
        let id = partition.id();
        let lacks = |batches: &[u8]| {
            split_batches(batches)
                .map_while(Result::ok)
                .all(|(_, header)| header.base_offset >= offsets.end)
        };
        let is_compacted = partition.config().cleanup_policy.compact;
        let replicas = match image.partition(id) {
            Some(state) if is_compacted => state.isr.clone(),
            Some(state) => state.replicas.clone(),
            None => Vec::new(),
        };
        for broker in replicas.into_iter().filter(|id| id.0 != self.node.id()) {
            let batches = self.read_replica(broker, id, offsets.start).await;
            if !batches.is_some_and(|batches| lacks(&batches)) {
                return false;
            }
        }
        let Some(tier) = self.tier.as_ref().filter(|_| !is_compacted) else {
            return true;
        };
        let read =
            tokio::time::timeout(CALL_TIMEOUT, tier.read(&image, id, &[], offsets.start, 1)).await;
        matches!(read, Ok(Ok(records)) if records.as_ref().is_none_or(|records| lacks(&records.slices.concat())))
    }

    async fn repair_batch(
        &self,
        partition: &Partition,
        scan: &SegmentScan,
        offset: Offset,
    ) -> Result<CopySource, RecoveryError> {
        let image = self.node.quorum.image();
        let state = image.partition(partition.id());
        let mut others = state.map_or(Vec::new(), |state| state.replicas.clone());
        others.retain(|id| id.0 != self.node.id() && image.is_active(*id));
        let replicas = others.into_iter().map(CopySource::Replica);
        for source in replicas.chain([CopySource::Bucket]) {
            let mut copy = Vec::new();
            let mut next = offset;
            while copy.len() < MAX_COPY_BYTES
                && let Some((batches, end_offset)) = self.read(source, partition, next).await
            {
                if copy.is_empty()
                    && matches!(source, CopySource::Replica(id) if self.node.is_in_sync(partition.id(), id))
                {
                    self.resign(partition).await;
                }
                copy.extend(batches);
                next = end_offset;
                let scan = scan.clone();
                let copy = copy.clone();
                let repairing =
                    partition.run(move |owned| owned.change_log(|log| scan.repair(log, &copy)));
                if repairing.await.unwrap_or(Ok(false))? {
                    return Ok(source);
                }
            }
        }
        Err(RecoveryError::NotFound(format!(
            "no copy fits the segment from offset {offset} on; if another replica is in sync, stop this broker and move the partition's directory away"
        )))
    }

    /// Committed batches, and their end offset.
    async fn read(
        &self,
        source: CopySource,
        partition: &Partition,
        offset: Offset,
    ) -> Option<(Vec<u8>, Offset)> {
        let id = partition.id();
        let batches = match source {
            CopySource::Replica(broker) => self.read_replica(broker, id, offset).await?,
            CopySource::Bucket => {
                let tier = self.tier.clone()?;
                let image = self.node.quorum.image();
                let reading = self.tier.as_ref()?.spawn(async move {
                    tier.read(&image, id, &[], offset, READ_BYTES).await.ok()?
                });
                let read = tokio::time::timeout(CALL_TIMEOUT, reading).await.ok()?;
                read.ok()??.slices.concat()
            }
        };
        let (_, last) = split_batches(&batches).map_while(Result::ok).last()?;
        Some((batches, last.end_offset()))
    }

    async fn read_replica(
        &self,
        broker: BrokerId,
        partition: TopicIdPartition,
        offset: Offset,
    ) -> Option<Vec<u8>> {
        let request = Request::ReadLog(partition, offset);
        let calling = self.connections.request(broker, &request, CALL_TIMEOUT);
        match calling.await {
            Ok(Response::Batches(batches)) => Some(batches),
            _ => None,
        }
    }

    /// The controller accepts `ReplicasFull` only where another replica can lead. This one has all
    /// other records, so it may rejoin the ISR at once.
    async fn resign(&self, partition: &Partition) {
        let id = BrokerId(self.node.id());
        let epoch = self.node.broker_epoch();
        if leader_of(&self.node.quorum.image(), partition.id()) != Some(id) {
            return;
        }
        let command = Command::ReplicasFull {
            id,
            epoch,
            partitions: vec![partition.id()],
        };
        if let Err(error) = self.node.quorum.submit(command).await {
            tracing::warn!(partition = %partition.topic_partition, %error, "a leader with a corrupt batch could not resign");
        }
        self.partitions.log_dirs.health.report_replicas_again();
    }
}
