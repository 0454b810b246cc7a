//! Decides about records that the source has deleted before they were copied.
//!
//! The copy skips them if the mirror would have deleted them too, and no group of this cluster has
//! still to read them. Otherwise the partition stops until an operator accepts the gap. Either way the
//! decision is committed first.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::try_join_all;
use minicbor::{Decode, Encode};
use strandline_coordinator::{GroupCoordinator, GroupState};
use strandline_metadata::link::{
    COPIED_EPOCH, FaultKind, Link, LinkCommand, Mirror, MirrorPartition, PartitionFault,
    SkippedOffsets,
};
use strandline_node::runtime::clock::now_ms;
use strandline_replica::peer::PeerRequest;
use strandline_types::{OFFSETS_TOPIC, Offset, TopicIdPartition, TopicPartition};
use strandline_wire::ErrorCode;

use crate::copier::Fault;
use crate::fetcher::RETRY;
use crate::slot::Slot;
use crate::{LinkError, Links};

const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// An accepted gap may grow for this time, because a live source deletes more before the copy goes on.
const GROWTH_MS: i64 = 60_000;

#[derive(Clone, Encode, Decode)]
struct GapEnd {
    #[n(0)]
    id: TopicIdPartition,
    #[n(1)]
    name: TopicPartition,
    #[n(2)]
    end_offset: Offset,
}

/// For the leader of some partitions of `__consumer_offsets`. The response has one group for each gap
/// that a group of this cluster would have read.
#[derive(Encode, Decode)]
#[doc(hidden)]
pub struct ReadersRequest {
    #[n(0)]
    link: String,
    #[n(1)]
    coordinators: Vec<i32>,
    #[n(2)]
    gaps: Vec<GapEnd>,
}

impl PeerRequest for ReadersRequest {
    const KIND: u16 = 14;
    const MAX_BYTES: usize = 16 << 20;
    type Response = Vec<(TopicIdPartition, String)>;
}

impl ReadersRequest {
    pub async fn serve(self, links: &Links) -> Result<<Self as PeerRequest>::Response, LinkError> {
        let link = links.link(&self.link)?;
        let queries = self.coordinators.iter().map(|partition| {
            let (link, gaps) = (link.clone(), self.gaps.clone());
            let query = move |coordinator: &GroupCoordinator| readers(coordinator, &link, gaps);
            links.groups.running.query(*partition, query)
        });
        let unknown = |code: ErrorCode| LinkError::Unavailable(code.to_string());
        let found = try_join_all(queries).await.map_err(unknown)?;
        let first: BTreeMap<_, _> = found.into_iter().flatten().collect();
        Ok(first.into_iter().collect())
    }
}

/// A group that only has the link's copy of its offsets reads at the source.
fn readers(
    coordinator: &GroupCoordinator,
    link: &Link,
    gaps: Vec<GapEnd>,
) -> Vec<(TopicIdPartition, String)> {
    let classic = coordinator.list();
    let classic = classic.map(|one| (one.group, one.state != GroupState::Empty));
    let modern = coordinator.list_modern();
    let modern = modern.map(|(id, _, state)| (id.to_owned(), state != "Empty"));
    let groups = classic.chain(modern).map(|(group, has_members)| {
        let is_here = has_members || link.move_of(&group).is_some();
        let shared = coordinator.share_partitions(&group).filter(|_| is_here);
        (group, is_here, shared)
    });
    let groups: Vec<_> = groups.collect();
    let reader_of = |gap: GapEnd| {
        let (group, ..) = groups.iter().find(|(group, is_here, shared)| {
            let own = coordinator.offset(group, &gap.name);
            let own = own.filter(|own| *is_here || own.leader_epoch != COPIED_EPOCH);
            own.is_some_and(|own| own.offset < gap.end_offset)
                || shared.as_ref().is_some_and(|all| all.contains(&gap.id))
        })?;
        Some((gap.id, group.clone()))
    };
    gaps.into_iter().filter_map(reader_of).collect()
}

fn lost(gap: SkippedOffsets) -> Fault {
    Fault::Lost(gap.start_offset..gap.end_offset)
}

/// A new leader finds the same gap again.
fn is_decided(known: &MirrorPartition, gap: SkippedOffsets) -> bool {
    let may_grow = now_ms().saturating_sub(known.accepted_ms) < GROWTH_MS;
    gap.end_offset <= known.skipped_end_offset
        || may_grow && gap.start_offset < known.skipped_end_offset
}

impl Links {
    /// A mirror with its own retention keeps the records that the source deletes.
    pub(crate) fn follows_retention(&self, mirror: &Mirror) -> bool {
        let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
        keys.iter().all(|key| !mirror.overridden.contains(*key))
            && !self.image().recovery().pauses_retention()
    }

    /// Each slot has a gap. A slot that gets no decision finds its gap again.
    pub(crate) async fn decide_gaps(&self, link: &str, slots: &mut [Slot]) {
        let mut skipped = Vec::new();
        let mut unwanted = Vec::new();
        for slot in slots {
            let Some((gap, mirror)) = slot.gap.take().zip(slot.partition.mirror()) else {
                continue;
            };
            let known = mirror.partition(slot.partition.id().partition);
            let open = slot.partition.transactions.producers().len();
            let objection = if known.is_some_and(|known| is_decided(known, gap)) {
                skipped.push((slot, gap));
                continue;
            } else if !self.has_level_5() {
                "only level 5 can skip them".into()
            } else if gap.end_offset.saturating_sub(gap.start_offset) < open as i64 {
                format!(
                    "the gap is too short to abort all {open} open transactions, so some may stay open or get the wrong outcome"
                )
            } else if !self.follows_retention(&mirror) {
                "the mirror would keep them".into()
            } else {
                unwanted.push((slot, gap));
                continue;
            };
            self.stop_at(slot, gap, &objection).await;
        }
        self.skip(skipped).await;
        if unwanted.is_empty() {
            return;
        }
        let ends = unwanted.iter().map(|(slot, gap)| GapEnd {
            id: slot.partition.id(),
            name: slot.partition.topic_partition.clone(),
            end_offset: gap.end_offset,
        });
        let readers = self.readers_of(link, ends.collect()).await;
        let mut unread = Vec::new();
        for (slot, gap) in unwanted {
            match readers.as_ref().map(|all| all.get(&slot.partition.id())) {
                Ok(None) => unread.push((slot, gap)),
                Ok(Some(group)) => {
                    let objection = format!("group {group} has not read them in this cluster");
                    self.stop_at(slot, gap, &objection).await;
                }
                Err(error) => {
                    let problem =
                        format!("{}, and it is unknown who needs them: {error}", lost(gap));
                    slot.defer(problem, RETRY);
                }
            }
        }
        self.skip(unread).await;
    }

    async fn stop_at(&self, slot: &mut Slot, gap: SkippedOffsets, objection: &str) {
        let fault = PartitionFault {
            kind: FaultKind::Gap(gap),
            reason: format!("{}, and {objection}", lost(gap)),
        };
        slot.defer(fault.reason.clone(), RETRY);
        self.fail_partition(slot, fault).await;
    }

    async fn skip(&self, skipped: Vec<(&mut Slot, SkippedOffsets)>) {
        if skipped.is_empty() {
            return;
        }
        let gaps = skipped
            .iter()
            .map(|(slot, gap)| (slot.partition.id(), *gap));
        let committed = self.commit(LinkCommand::Skip(gaps.collect())).await;
        for (slot, gap) in skipped {
            match (&committed, &mut slot.copier) {
                (Ok(()), Some(copier)) => {
                    copier.skip_to(gap.end_offset, slot.partition.transactions.producers());
                }
                (Ok(()), None) => {}
                (Err(error), _) => slot.defer(format!("a gap is not noted yet: {error}"), RETRY),
            }
        }
    }

    /// Fails unless every coordinator responds.
    async fn readers_of(
        &self,
        link: &str,
        gaps: Vec<GapEnd>,
    ) -> Result<HashMap<TopicIdPartition, String>, LinkError> {
        let image = self.image();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let coordinators = image.topic(OFFSETS_TOPIC).into_iter();
        for (number, state) in coordinators.flat_map(|topic| &topic.partitions) {
            let leaderless = || LinkError::Unavailable("some groups have no coordinator".into());
            let leader = state.leader.ok_or_else(leaderless)?;
            by_leader.entry(leader).or_default().push(*number);
        }
        let calls = by_leader.into_iter().map(|(leader, coordinators)| {
            let request = ReadersRequest {
                link: link.to_owned(),
                coordinators,
                gaps: gaps.clone(),
            };
            async move {
                self.connections
                    .request(leader, &request, PEER_TIMEOUT)
                    .await
            }
        });
        let found = try_join_all(calls).await;
        let found = found.map_err(|error| LinkError::Unavailable(error.to_string()))?;
        Ok(found.into_iter().flatten().collect())
    }
}
