//! Links to other clusters, and their mirrors: topics that have the records of a source topic at the
//! same offsets (ADR 82). The source's address and credentials are in the brokers' files.

mod partition;
mod truncations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use minicbor::{Decode, Encode};
use strandline_types::{LeaderEpoch, Offset, TimestampMs, TopicId, TopicIdPartition};

#[doc(hidden)]
pub use self::partition::{FaultKind, MirrorPartition, PartitionFault, Repair, SkippedOffsets};
#[doc(hidden)]
pub use self::truncations::Truncations;
use crate::controller::NewTopic;
use crate::features::{LEVEL_4, LEVEL_5};
use crate::{ClusterImage, RecordExtension};

/// The leader epoch of a committed offset that a link has copied. Clients see −1, because a Java
/// consumer that knows the source's epoch would take this cluster's for stale.
pub const COPIED_EPOCH: i32 = -2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct Link {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub source_cluster_id: String,
    /// Regular expressions for whole names.
    #[n(2)]
    pub topics: String,
    #[n(3)]
    pub groups: String,
    /// Of new mirrors, instead of the source's.
    #[n(4)]
    pub settings: BTreeMap<String, String>,
    /// −1 is `default.replication.factor`.
    #[n(5)]
    pub replication_factor: i16,
    /// False while the link is paused, and when all its mirrors are promoted.
    #[n(6)]
    pub adds_topics: bool,
    /// The topics that have become writable. After a deletion they are not copied again.
    #[n(7)]
    #[cbor(default)]
    pub promoted: BTreeSet<String>,
    /// `None` in a link of level 4, which has the default.
    #[n(8)]
    #[doc(hidden)]
    pub exclusions: Option<Exclusions>,
    /// By group. Never empty, so that a link without moves has the bytes of level 4.
    #[n(9)]
    pub(crate) moves: Option<BTreeMap<String, GroupMove>>,
}

/// The names that a link leaves out although they match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct Exclusions {
    /// Regular expressions for whole names. An empty one excludes nothing.
    #[n(0)]
    pub topics: String,
    #[n(1)]
    pub groups: String,
    /// Otherwise all topics that begin with two underscores are left out, as at level 4.
    #[n(2)]
    pub only_internal_topics: bool,
}

/// How far a group has moved to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[doc(hidden)]
pub enum GroupMove {
    /// The group has read further here than at the source, without a promotion. An offset that it
    /// then loses is not copied again, or the group would repeat its records.
    #[n(0)]
    ReadsHere,
    #[n(1)]
    Promoting,
    /// The group was promoted, and has gone back to the source since.
    #[n(2)]
    PromotingAgain,
    /// Its offsets are no longer copied.
    #[n(3)]
    Promoted,
}

impl GroupMove {
    pub fn is_promoting(self) -> bool {
        matches!(self, Self::Promoting | Self::PromotingAgain)
    }
}

impl Link {
    #[doc(hidden)]
    pub fn moves(&self) -> impl Iterator<Item = (&String, GroupMove)> {
        let moves = self.moves.iter().flatten();
        moves.map(|(group, state)| (group, *state))
    }

    #[doc(hidden)]
    pub fn move_of(&self, group: &str) -> Option<GroupMove> {
        self.moves.as_ref()?.get(group).copied()
    }

    pub(crate) fn set_move(&mut self, group: &str, state: Option<GroupMove>) {
        let mut moves = self.moves.take().unwrap_or_default();
        match state {
            Some(state) => moves.insert(group.to_owned(), state),
            None => moves.remove(group),
        };
        self.moves = (!moves.is_empty()).then_some(moves);
    }

    /// Returns whether a group was being promoted.
    pub(crate) fn cancel_moves(&mut self) -> bool {
        let pending = self.moves().filter(|(_, state)| state.is_promoting());
        let pending: Vec<_> = pending.map(|(group, at)| (group.clone(), at)).collect();
        for (group, state) in &pending {
            let was_promoted = *state == GroupMove::PromotingAgain;
            self.set_move(group, was_promoted.then_some(GroupMove::ReadsHere));
        }
        !pending.is_empty()
    }

    pub(crate) fn level(&self) -> i16 {
        if self.exclusions.is_some() || self.moves.is_some() {
            LEVEL_5
        } else {
            LEVEL_4
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum MirrorState {
    #[default]
    #[n(0)]
    Active,
    #[n(1)]
    Paused,
    #[n(2)]
    Promoting,
    /// An ordinary topic.
    #[n(3)]
    Promoted,
    /// The source no longer continues any partition. Only a failover or a deletion follows.
    #[n(4)]
    Failed,
}

impl MirrorState {
    pub fn copies(self) -> bool {
        matches!(self, Self::Active | Self::Promoting)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Promoting => "promoting",
            Self::Promoted => "promoted",
            Self::Failed => "failed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct Mirror {
    #[n(0)]
    pub topic_id: TopicId,
    #[n(1)]
    pub link: String,
    /// Nil if the source has no topic ids.
    #[n(2)]
    pub source_topic_id: TopicId,
    /// Both clusters count producer ids from 0, so each copied id is combined with this by XOR.
    #[n(3)]
    pub producer_mask: i64,
    #[n(4)]
    pub state: MirrorState,
    /// Of a failure, or of the cancellation of a promotion.
    #[n(5)]
    pub reason: Option<String>,
    #[n(6)]
    pub source_settings: BTreeMap<String, String>,
    /// Every partition had all records that the source had at this time.
    #[n(7)]
    pub caught_up_ms: TimestampMs,
    /// Of the partitions at their promotion. Empty after a failover.
    #[n(8)]
    pub end_offsets: Vec<Offset>,
    /// The settings that an operator has set, and that do not follow the source.
    #[n(9)]
    pub overridden: BTreeSet<String>,
    /// The source's end offsets when the mirror was created. No later record is skipped in silence.
    #[n(10)]
    #[cbor(default)]
    pub history_ends: Vec<Offset>,
    /// Only those with a gap or a fault, now or earlier.
    #[n(11)]
    pub(crate) partitions: Option<BTreeMap<i32, MirrorPartition>>,
}

impl Mirror {
    /// `topic_id` is random, and supplies the mask.
    pub fn new(topic_id: TopicId, link: &Link, source_topic_id: TopicId) -> Self {
        let (_, random) = topic_id.0.as_u64_pair();
        Self {
            topic_id,
            link: link.name.clone(),
            source_topic_id,
            producer_mask: (random as i64 & i64::MAX) | 1 << 62,
            state: MirrorState::Active,
            reason: None,
            source_settings: BTreeMap::new(),
            caught_up_ms: 0,
            end_offsets: Vec::new(),
            history_ends: Vec::new(),
            partitions: None,
            overridden: link.settings.keys().cloned().collect(),
        }
    }

    pub fn is_read_only(&self) -> bool {
        self.state != MirrorState::Promoted
    }

    pub(crate) fn level(&self) -> i16 {
        if self.partitions.is_some() {
            LEVEL_5
        } else {
            LEVEL_4
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum LinkAction {
    #[n(0)]
    Pause,
    /// Also cancels a promotion.
    #[n(1)]
    Resume,
    #[n(2)]
    Promote,
    #[n(3)]
    Failover,
}

/// A command about a mirror that is gone, or in another state, changes nothing.
#[derive(Clone, Debug, Encode, Decode)]
#[non_exhaustive]
pub enum LinkCommand {
    #[n(0)]
    Create(#[n(0)] Link),
    #[n(1)]
    Delete(#[n(0)] String),
    /// For a link, or for one of its topics.
    #[n(2)]
    Act(#[n(0)] LinkAction, #[n(1)] String, #[n(2)] Option<String>),
    #[n(3)]
    AddMirror(#[n(0)] NewTopic, #[n(1)] Mirror),
    /// The source topic's count of partitions.
    #[n(4)]
    FollowPartitions(#[n(0)] TopicId, #[n(1)] i32),
    #[n(5)]
    FollowSettings(#[n(0)] TopicId, #[n(1)] BTreeMap<String, String>),
    #[n(6)]
    NoteCaughtUp(#[n(0)] TopicId, #[n(1)] TimestampMs),
    #[n(7)]
    Fail(#[n(0)] TopicId, #[n(1)] String),
    #[n(8)]
    CancelPromotion(#[n(0)] Vec<TopicId>, #[n(1)] String),
    /// With the end offsets of each mirror.
    #[n(9)]
    FinishPromotion(#[n(0)] BTreeMap<TopicId, Vec<Offset>>),
    /// Replaces the patterns and the exclusions of the link with this name.
    #[n(10)]
    #[doc(hidden)]
    Alter(#[n(0)] Link),
    /// Begins the promotion of these topics and groups of a link.
    #[n(11)]
    #[doc(hidden)]
    PromoteTogether(
        #[n(0)] String,
        #[n(1)] BTreeSet<String>,
        #[n(2)] BTreeSet<String>,
    ),
    /// As [`Self::FinishPromotion`], with the groups of a link.
    #[n(12)]
    #[doc(hidden)]
    FinishTogether(
        #[n(0)] String,
        #[n(1)] BTreeMap<TopicId, Vec<Offset>>,
        #[n(2)] BTreeSet<String>,
    ),
    /// These groups of a link have read further here than at the source.
    #[n(13)]
    #[doc(hidden)]
    NoteReaders(#[n(0)] String, #[n(1)] BTreeSet<String>),
    #[n(14)]
    #[doc(hidden)]
    Skip(#[n(0)] Vec<(TopicIdPartition, SkippedOffsets)>),
    /// By the leader of this epoch. The other partitions of the mirror are still copied.
    #[n(15)]
    #[doc(hidden)]
    FailPartition(
        #[n(0)] TopicIdPartition,
        #[n(1)] LeaderEpoch,
        #[n(2)] PartitionFault,
    ),
    /// Is rejected unless the partition still has this fault.
    #[n(16)]
    #[doc(hidden)]
    Repair(
        #[n(0)] TopicIdPartition,
        #[n(1)] PartitionFault,
        #[n(2)] Repair,
    ),
}

impl LinkCommand {
    /// The lowest level at which every controller knows the command and all its fields.
    #[doc(hidden)]
    pub fn level(&self) -> i16 {
        match self {
            Self::Create(link) => link.level(),
            Self::Delete(_)
            | Self::Act(..)
            | Self::AddMirror(..)
            | Self::FollowPartitions(..)
            | Self::FollowSettings(..)
            | Self::NoteCaughtUp(..)
            | Self::Fail(..)
            | Self::CancelPromotion(..)
            | Self::FinishPromotion(_) => LEVEL_4,
            Self::Alter(_)
            | Self::PromoteTogether(..)
            | Self::FinishTogether(..)
            | Self::NoteReaders(..)
            | Self::Skip(_)
            | Self::FailPartition(..)
            | Self::Repair(..) => LEVEL_5,
        }
    }
}

/// Cheap to clone and to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkImage {
    pub(crate) links: OrdMap<String, Arc<Link>>,
    pub(crate) mirrors: OrdMap<TopicId, Arc<Mirror>>,
    pub(crate) truncations: OrdMap<TopicIdPartition, Truncations>,
}

impl ClusterImage {
    pub fn links(&self) -> &LinkImage {
        &self.links
    }

    /// For a deleted topic. The logs of an unsaved one may still have void records.
    pub(crate) fn remove_from_links(&mut self, id: TopicId) {
        if self.topic_by_id(id).is_none() {
            self.links.mirrors.remove(&id);
            if self.unsaved_topic(id).is_none() {
                self.links.remove_truncations(id);
            }
        }
    }
}

impl LinkImage {
    pub fn all(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.values()
    }

    pub fn link(&self, name: &str) -> Option<&Arc<Link>> {
        self.links.get(name)
    }

    pub fn mirror(&self, topic: TopicId) -> Option<&Arc<Mirror>> {
        self.mirrors.get(&topic)
    }

    pub fn mirrors_of<'a>(&'a self, link: &'a str) -> impl Iterator<Item = &'a Arc<Mirror>> {
        self.mirrors
            .values()
            .filter(move |mirror| mirror.link == link)
    }

    pub fn records(&self) -> impl Iterator<Item = RecordExtension> {
        let links = self.all().map(|link| Link::clone(link));
        let mirrors = self.mirrors.values().map(|mirror| Mirror::clone(mirror));
        let links = links.map(RecordExtension::Link);
        let truncations = self.truncations.values().cloned();
        links
            .chain(mirrors.map(RecordExtension::Mirror))
            .chain(truncations.map(RecordExtension::Truncations))
    }

    /// For a restored cluster, which copies nothing before an operator resumes its links. A
    /// mirror that has lost records fails, because its log would go on behind the gap.
    pub fn paused_records(
        &self,
        has_gap: impl Fn(TopicId) -> bool,
    ) -> impl Iterator<Item = RecordExtension> {
        self.records().map(move |mut record| {
            match &mut record {
                RecordExtension::Link(link) => {
                    link.adds_topics = false;
                    link.cancel_moves();
                }
                RecordExtension::Mirror(mirror)
                    if mirror.is_read_only() && has_gap(mirror.topic_id) =>
                {
                    mirror.state = MirrorState::Failed;
                    mirror.reason = Some("the restore point lacked some of its records".into());
                }
                RecordExtension::Mirror(mirror) if mirror.state.copies() => {
                    mirror.state = MirrorState::Paused;
                }
                _ => {}
            }
            record
        })
    }

    pub(crate) fn remove_link(&mut self, name: &str) {
        self.links.remove(name);
        let mirrors: Vec<_> = self
            .mirrors_of(name)
            .map(|mirror| mirror.topic_id)
            .collect();
        for topic in mirrors {
            self.mirrors.remove(&topic);
        }
    }
}
