//! A coordinator's side of the copy of offsets. A copied offset follows the source in both
//! directions. Any other only moves forwards, and only after a change at the source, so a commit or
//! a reset in this cluster lasts. A group that was promoted is only compared.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use minicbor::{Decode, Encode};
use strandline_coordinator::{
    CommitPartition, GroupCoordinator, MemberIdentity, OffsetAndMetadata, Outcome, Reply,
};
use strandline_coordinator_runtime::runtime::partition_for;
use strandline_metadata::ClusterImage;
use strandline_metadata::link::{COPIED_EPOCH, GroupMove};
use strandline_node::runtime::clock::now_ms;
use strandline_replica::peer::PeerRequest;
use strandline_types::{BrokerId, OFFSETS_TOPIC, Offset, TopicIdPartition, TopicPartition};
use strandline_wire::ErrorCode;

use crate::Links;

pub(crate) const EXACT: &str = "exact";
pub(crate) const HAS_MEMBERS: &str = "not copied: it has members in this cluster";
/// An unchanged copy is written again after this time, or it would expire before the source's.
const REFRESH_MS: i64 = 3_600_000;
pub(crate) const AHEAD: &str = "ahead of the source";
/// Ends a response whose state would hide that the group is ahead in other partitions.
pub(crate) const ALSO_AHEAD: &str = ", and ahead of the source";
const LEFT_OVER: &str = "has offsets that the source has deleted";
pub(crate) const RESET: &str = "reset in this cluster";
pub(crate) const LOST: &str = "lost: it has read in this cluster, and now lacks some offsets";
pub(crate) const LATE: &str =
    "late: it has read a topic at the source since that topic's promotion";

/// For the coordinator of a group. The response is the group's state.
#[derive(Encode, Decode)]
pub struct CopyOffsets {
    #[n(0)]
    pub(crate) group: String,
    #[n(1)]
    pub(crate) offsets: Vec<CopiedOffset>,
    #[n(2)]
    pub(crate) link: String,
    /// The source has offsets for these partitions too, which cannot be copied now.
    #[n(3)]
    pub(crate) waiting: Vec<TopicPartition>,
    /// As the first broker saw it before it read the offsets.
    #[n(4)]
    pub(crate) group_move: Option<GroupMove>,
    /// In topics that are promoted. These are copied only with the promotion of the group.
    #[cbor(n(5), default)]
    pub(crate) of_promoted: Vec<CopiedOffset>,
    /// The offsets of `waiting`. They are only compared.
    #[cbor(n(6), default)]
    pub(crate) of_waiting: Vec<CopiedOffset>,
    /// Release 0.1.3 would not recognise a state that ends with [`ALSO_AHEAD`].
    #[cbor(n(7), default)]
    pub(crate) knows_also_ahead: bool,
}

/// As [`CopyOffsets`], for the start offsets of a share group. They only move forwards.
#[derive(Encode, Decode)]
pub struct CopyShareOffsets(#[n(0)] pub(crate) CopyOffsets);

#[derive(Clone, Encode, Decode)]
pub(crate) struct CopiedOffset {
    #[n(0)]
    pub partition: TopicPartition,
    #[n(1)]
    pub offset: Offset,
    #[n(2)]
    pub metadata: String,
    #[n(3)]
    pub is_changed: bool,
}

impl PeerRequest for CopyOffsets {
    const KIND: u16 = 8;
    const MAX_BYTES: usize = 16 << 20;
    type Response = String;
}

impl PeerRequest for CopyShareOffsets {
    const KIND: u16 = 9;
    const MAX_BYTES: usize = CopyOffsets::MAX_BYTES;
    type Response = String;
}

impl CopiedOffset {
    fn replaces(&self, own: Offset, is_copied: bool) -> bool {
        is_copied && own != self.offset || self.is_changed && own < self.offset
    }

    /// Whether a copy sets this offset in a group that has `own`.
    fn is_due(&self, own: Option<&OffsetAndMetadata>, stage: Option<GroupMove>) -> bool {
        match own {
            _ if stage == Some(GroupMove::Promoted) => false,
            Some(own) => self.replaces(own.offset, own.leader_epoch == COPIED_EPOCH),
            // The source's offset is an old one, unless the group has gone back there.
            None => stage != Some(GroupMove::ReadsHere) || self.is_changed,
        }
    }

    /// In a promoted topic: whether the group lacks this offset here, and has not read beyond it.
    fn is_late(&self, coordinator: &GroupCoordinator, group: &str) -> bool {
        let own = coordinator.offset(group, &self.partition);
        own.is_none_or(|own| {
            own.offset < self.offset || own.leader_epoch == COPIED_EPOCH && own.offset > self.offset
        })
    }

    /// `None` after a promotion, which a late request must not undo.
    fn place(&self, image: &ClusterImage) -> Option<TopicIdPartition> {
        let topic_id = image.topic(&self.partition.topic)?.id;
        image
            .links()
            .mirror(topic_id)?
            .is_read_only()
            .then_some(TopicIdPartition {
                topic_id,
                partition: self.partition.partition,
            })
    }
}

/// How a group's offsets in this cluster differ from the source's.
struct Comparison {
    /// For each offset of the source. `None` if the group has none here.
    orders: Vec<Option<Ordering>>,
    /// The group has read a promoted topic further at the source.
    is_late: bool,
    /// The group has read a partition here for which the source has no offset.
    has_own: bool,
    knows_also_ahead: bool,
}

impl Comparison {
    fn state(&self) -> String {
        let is_ahead = self.has_own || self.orders.contains(&Some(Ordering::Greater));
        let state = match self.orders.iter().min() {
            Some(None) => LOST,
            Some(Some(Ordering::Less)) => RESET,
            _ if self.is_late => LATE,
            _ if is_ahead => return AHEAD.into(),
            _ => EXACT,
        };
        let is_told = is_ahead && self.knows_also_ahead;
        format!("{state}{}", if is_told { ALSO_AHEAD } else { "" })
    }
}

impl CopyShareOffsets {
    pub fn group(&self) -> &str {
        &self.0.group
    }

    /// Lets all offsets follow the source that no administrator has reset in this cluster.
    #[doc(hidden)]
    pub fn follow_except(&mut self, image: &ClusterImage, reset: &BTreeSet<TopicIdPartition>) {
        for one in self.0.offsets.iter_mut().chain(&mut self.0.of_waiting) {
            one.is_changed |= one.place(image).is_some_and(|id| !reset.contains(&id));
        }
    }

    /// The offsets to set in a group that has `own`, and the response if that succeeds.
    pub fn plan(
        &self,
        image: &ClusterImage,
        own: &BTreeMap<TopicIdPartition, Offset>,
    ) -> (BTreeMap<TopicIdPartition, Offset>, String) {
        let place = |one| Some((CopiedOffset::place(one, image)?, one));
        let placed = self.0.offsets.iter().filter_map(place);
        let stage = self.0.stage(image);
        let is_due = |(id, one): &(TopicIdPartition, &CopiedOffset)| match own.get(id) {
            _ if stage == Some(GroupMove::Promoted) => false,
            Some(own) => one.replaces(*own, false),
            None => stage != Some(GroupMove::ReadsHere),
        };
        let due = placed.clone().filter(is_due);
        let mut due: BTreeMap<_, _> = due.map(|(id, one)| (id, one.offset)).collect();
        let late = self.0.of_promoted.iter().filter_map(|one| {
            let id = TopicIdPartition {
                topic_id: image.topic(&one.partition.topic)?.id,
                partition: one.partition.partition,
            };
            (own.get(&id) < Some(&one.offset)).then_some((id, one.offset))
        });
        let mut late: BTreeMap<_, _> = late.collect();
        if stage.is_some_and(GroupMove::is_promoting) {
            due.append(&mut late);
        }
        let waiting = self.0.of_waiting.iter().filter_map(place);
        let compared = placed.chain(waiting.filter(|one| !is_due(one)));
        let order =
            |(id, one): (_, &CopiedOffset)| Some(due.get(&id).or(own.get(&id))?.cmp(&one.offset));
        let after = Comparison {
            orders: compared.map(order).collect(),
            is_late: !late.is_empty(),
            // A member that joins gives a share group offsets without reading.
            has_own: false,
            knows_also_ahead: self.0.knows_also_ahead,
        };
        (due, after.state())
    }

    /// The response `rejected`, with what the `planned` state has said about being ahead.
    #[doc(hidden)]
    pub fn with_planned(&self, rejected: String, planned: &str) -> String {
        let is_ahead = planned == AHEAD || planned.ends_with(ALSO_AHEAD);
        let is_told = is_ahead && self.0.knows_also_ahead;
        rejected + if is_told { ALSO_AHEAD } else { "" }
    }

    pub fn rejected(code: ErrorCode) -> Result<String, String> {
        match code {
            ErrorCode::NonEmptyGroup => Ok(HAS_MEMBERS.into()),
            code => Err(code.to_string()),
        }
    }
}

impl Links {
    /// A group's partition of `__consumer_offsets`, and its leader.
    pub(crate) async fn coordinator(&self, group: &str) -> Result<(i32, BrokerId), String> {
        self.topics
            .ensure_offsets_topic()
            .await
            .map_err(|code| code.to_string())?;
        let image = self.image();
        let found = image.topic(OFFSETS_TOPIC).and_then(|topic| {
            let partition = partition_for(group, topic.partitions.len() as i32);
            Some((partition, topic.partitions.get(&partition)?.leader?))
        });
        found.ok_or_else(|| "the group has no coordinator in this cluster".into())
    }
}

impl CopyOffsets {
    pub async fn serve(mut self, links: &Links) -> Result<String, String> {
        let (partition, _) = links.coordinator(&self.group).await?;
        let image = links.image();
        self.offsets.retain(|one| one.place(&image).is_some());
        self.group_move = self.stage(&image);
        let (group, offsets) = (self.group.clone(), self.offsets.clone());
        let of_promoted = self.of_promoted.clone();
        let of_waiting = std::mem::take(&mut self.of_waiting);
        let stage = self.group_move;
        let knows_also_ahead = self.knows_also_ahead;
        let link = self.link.clone();
        let named = offsets
            .iter()
            .map(|one| &one.partition)
            .chain(&self.waiting);
        let named: HashSet<_> = named.cloned().collect();
        let commit = links.groups.ask(partition, move |coordinator, token, now| {
            let commits = self.commits(coordinator);
            if commits.is_empty() {
                return Outcome {
                    replies: vec![(token, Reply::OffsetCommit(Vec::new()))],
                    appends: Vec::new(),
                };
            }
            let nobody = MemberIdentity {
                member_id: String::new(),
                instance_id: None,
                generation: -1,
            };
            coordinator.commit_offsets(token, &self.group, &nobody, commits, now)
        });
        let code = match commit.await {
            Ok(Reply::OffsetCommit(codes)) => {
                codes.into_iter().find(|code| *code != ErrorCode::None)
            }
            other => Some(other.err().unwrap_or(ErrorCode::UnknownServerError)),
        };
        let has_members = match code {
            Some(ErrorCode::UnknownMemberId) => true,
            Some(code) => return Err(code.to_string()),
            None => false,
        };
        let compare = links.groups.running.query(partition, move |coordinator| {
            let is_only_here = |(partition, _): &(&TopicPartition, &OffsetAndMetadata)| {
                let mirror = image
                    .topic(&partition.topic)
                    .and_then(|topic| image.links().mirror(topic.id));
                !named.contains(*partition)
                    && mirror.is_some_and(|mirror| mirror.link == link && mirror.is_read_only())
            };
            let only_here = coordinator.offsets(&group).filter(is_only_here);
            let (left_over, own): (Vec<_>, Vec<_>) =
                only_here.partition(|(_, own)| own.leader_epoch == COPIED_EPOCH);
            let order = |one: &CopiedOffset| {
                Some(
                    coordinator
                        .offset(&group, &one.partition)?
                        .offset
                        .cmp(&one.offset),
                )
            };
            let is_late = |one: &CopiedOffset| one.is_late(coordinator, &group);
            let (late, others): (Vec<_>, Vec<_>) = of_promoted.into_iter().partition(is_late);
            let stays = |one: &&CopiedOffset| {
                !one.is_due(coordinator.offset(&group, &one.partition), stage)
            };
            let waiting = of_waiting.iter().filter(stays);
            let all = offsets.iter().chain(&others).chain(waiting);
            let comparison = Comparison {
                orders: all.map(order).collect(),
                is_late: !late.is_empty(),
                has_own: own.iter().any(|(_, own)| own.offset > 0),
                knows_also_ahead,
            };
            let state = comparison.state();
            if state == EXACT && !left_over.is_empty() {
                LEFT_OVER.into()
            } else {
                state
            }
        });
        let state = compare.await.map_err(|code| code.to_string())?;
        let mut lacking = [RESET, LOST, LATE].into_iter();
        Ok(match lacking.find_map(|one| state.strip_prefix(one)) {
            Some(rest) if has_members => format!("{HAS_MEMBERS}{rest}"),
            _ => state,
        })
    }

    /// A late request must not undo the promotion of its group.
    fn stage(&self, image: &ClusterImage) -> Option<GroupMove> {
        let link = image.links().link(&self.link);
        match link.and_then(|link| link.move_of(&self.group)) {
            Some(GroupMove::Promoted) if self.group_move != Some(GroupMove::PromotingAgain) => {
                Some(GroupMove::Promoted)
            }
            _ => self.group_move,
        }
    }

    fn commits(&self, coordinator: &GroupCoordinator) -> Vec<CommitPartition> {
        if self.group_move == Some(GroupMove::Promoted) {
            return Vec::new();
        }
        let is_promoting = self.group_move.is_some_and(GroupMove::is_promoting);
        let late = self.of_promoted.iter();
        let late = late.filter(|one| is_promoting && one.is_late(coordinator, &self.group));
        let due = self.offsets.iter().filter(|one| {
            let own = coordinator.offset(&self.group, &one.partition);
            let is_old_copy = own.is_some_and(|own| {
                own.leader_epoch == COPIED_EPOCH
                    && now_ms().saturating_sub(own.commit_timestamp_ms) > REFRESH_MS
            });
            is_old_copy || one.is_due(own, self.group_move)
        });
        let commit = |one: &CopiedOffset| CommitPartition {
            topic: one.partition.topic.to_string(),
            partition: one.partition.partition,
            offset: OffsetAndMetadata {
                offset: one.offset,
                leader_epoch: COPIED_EPOCH,
                metadata: one.metadata.clone(),
                commit_timestamp_ms: now_ms(),
                expire_timestamp_ms: None,
            },
        };
        due.chain(late).map(commit).collect()
    }
}
