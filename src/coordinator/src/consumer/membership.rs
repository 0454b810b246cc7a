//! Changes of a member's metadata, and the group epoch, which rises whenever the input of the
//! assignor changes.

use strandline_wire::ErrorCode;

use super::group::ConsumerGroup;
use super::record::{ConsumerRecord, CurrentAssignment, GroupEpoch, MemberMetadata};
use crate::group_error::GroupError;
use crate::modern::metadata_hash;

impl ConsumerGroup {
    /// Whether the group can take the member `id` with `metadata`, in place of `replaced`.
    pub(super) fn check_capacity(
        &self,
        id: &str,
        replaced: Option<&str>,
        metadata: Option<&MemberMetadata>,
    ) -> Result<(), GroupError> {
        let known = replaced.unwrap_or(id);
        let before = self.member(known);
        let max = self.config.max_size;
        if before.is_none() && self.durable.members.len() >= max {
            let message =
                format!("The consumer group has reached its maximum capacity of {max} members.");
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let Some(metadata) = metadata else {
            return Ok(());
        };
        let after = metadata.bytes() + 4 * id.len() + self.assignment_bytes(&metadata.topics);
        let freed = before.map_or(0, |before| before.bytes() + 4 * known.len());
        if !self.has_room_for(after.saturating_sub(freed)) {
            let message = "The consumer group has no memory for the member and its partitions.";
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// Gives the subscription and the partitions of a static member to its successor.
    pub(super) fn replace_member(&mut self, old: &str, new: &str) {
        let metadata = self.durable.members.get(old).cloned();
        let target = self.target(old).clone();
        let current = CurrentAssignment {
            epoch: 0,
            previous_epoch: 0,
            ..self.current(old).clone()
        };
        // The successor's id may be that of another member, whose subscription ends here.
        let is_taken = old != new && self.member(new).is_some();
        let pattern = self.member(new).map(|member| member.pattern.clone());
        self.remove_member(old);
        self.write(ConsumerRecord::Member(new.to_owned(), metadata));
        self.write(ConsumerRecord::Target(new.to_owned(), Some(target)));
        self.write(ConsumerRecord::Current(new.to_owned(), Some(current)));
        if is_taken {
            self.drop_unused_pattern(&pattern.unwrap_or_default());
            self.bump_epoch();
        }
    }

    pub(super) fn remove_member(&mut self, id: &str) {
        self.write(ConsumerRecord::Current(id.to_owned(), None));
        self.write(ConsumerRecord::Target(id.to_owned(), None));
        self.write(ConsumerRecord::Member(id.to_owned(), None));
        self.sessions.remove(id);
    }

    /// Stores changed metadata, and raises the group epoch if the subscription or the subscribed
    /// topics have changed. Returns whether the subscription has.
    pub(super) fn update_member(&mut self, id: &str, changed: Option<MemberMetadata>) -> bool {
        let (mut resubscribed, mut bumps) = (false, false);
        if let Some(after) = changed {
            let before = self.member(id);
            let old_pattern = before.map_or_default(|m| m.pattern.clone());
            let topics_differ =
                before.map_or(!after.topics.is_empty(), |m| m.topics != after.topics);
            let pattern_differs = old_pattern != after.pattern;
            // A new pattern changes the assignment once it is resolved. Until then, the topics of
            // the old one need other owners.
            let is_resolved = self.durable.patterns.contains_key(&after.pattern);
            bumps = topics_differ || pattern_differs && (is_resolved || !old_pattern.is_empty());
            resubscribed = topics_differ || pattern_differs;
            self.write(ConsumerRecord::Member(id.to_owned(), Some(Box::new(after))));
            self.drop_unused_pattern(&old_pattern);
        }
        if bumps || self.has_new_topic_metadata() {
            self.bump_epoch();
        }
        resubscribed
    }

    fn has_new_topic_metadata(&mut self) -> bool {
        let version = self.cluster.version();
        self.hashed_version.replace(version) != Some(version)
            && self.metadata_hash() != self.durable.epoch.map_or(0, |e| e.metadata_hash)
    }

    pub(super) fn bump_epoch(&mut self) {
        let epoch = self.epoch().checked_add(1).unwrap_or(1);
        self.write_epoch(epoch);
    }

    pub(super) fn write_epoch(&mut self, epoch: i32) {
        let metadata_hash = self.metadata_hash();
        self.hashed_version = Some(self.cluster.version());
        self.write(ConsumerRecord::GroupEpoch(Some(GroupEpoch {
            epoch,
            metadata_hash,
        })));
    }

    pub(super) fn metadata_hash(&self) -> i64 {
        metadata_hash(&*self.cluster, self.index.topics.keys())
    }
}
