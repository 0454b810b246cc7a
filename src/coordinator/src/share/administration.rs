//! Changes and deletions of a share group's start offsets.
//!
//! Each has three steps: the group records its intent, the caller changes the state at the share
//! coordinators, and the group records the result. The group must be empty, and no member joins
//! between the first step and the last. After a crash the administrator repeats the request.

use std::collections::BTreeSet;

use strandline_types::{Now, TopicId};
use strandline_wire::ErrorCode;

use super::group::ShareGroup;
use super::initialization::partitions_up_to;
use crate::consumer::Partitions;
use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::modern::ModernGroup;
use crate::outcome::{Outcome, Token};
use crate::response::Response;

/// A change whose last step never comes keeps members out for this long. The caller's deadline for
/// the second step must be well below it.
const LOCK_MS: i64 = 30_000;
/// The memory for a partition in the list of initialized partitions.
const PARTITION_BYTES: usize = 32;

impl GroupCoordinator {
    /// The first step of AlterShareGroupOffsets. Creates the group if it is missing.
    pub fn begin_share_alteration(
        &mut self,
        token: Token,
        id: &str,
        partitions: Partitions,
        now: Now,
    ) -> Outcome {
        let mut out = Outcome::default();
        let result = self.change_or_create(id, now, &mut out, |group: &mut ShareGroup| {
            if !group.has_room_for(partitions.len() * PARTITION_BYTES + 2 * id.len()) {
                return Err(ErrorCode::GroupMaxSizeReached.into());
            }
            group.lock_empty(now)?;
            if group.is_nothing() {
                group.bump_epoch();
            }
            let mut sets = group.state_sets();
            sets.begin_initializing(&partitions, &*group.cluster);
            group.write_state_sets(&sets);
            Ok(partitions)
        });
        self.settle(
            id,
            Some((token, Response::SharePartitions(result))),
            &mut out,
        );
        out
    }

    /// The last step; `done` are the partitions that have their new offsets.
    pub fn finish_share_alteration(
        &mut self,
        token: Token,
        id: &str,
        done: &Partitions,
    ) -> Outcome {
        self.respond_with_partitions(token, id, |group| {
            group.volatile.locked_until = None;
            group.mark_initialized(done);
            Ok(Partitions::new())
        })
    }

    /// The first step of a deletion of the state of `topics`, or of all topics. The response has the
    /// partitions whose state must be deleted.
    pub fn begin_share_deletion(
        &mut self,
        token: Token,
        id: &str,
        topics: Option<&BTreeSet<TopicId>>,
        now: Now,
    ) -> Outcome {
        self.respond_with_partitions(token, id, |group| {
            group.lock_empty(now)?;
            let mut sets = group.state_sets();
            let is_meant = |topic: &TopicId| topics.is_none_or(|topics| topics.contains(topic));
            let known = sets
                .initializing
                .iter()
                .chain(&sets.initialized)
                .map(|each| each.topic_id);
            let doomed: BTreeSet<_> = known
                .chain(sets.deleting.iter().copied())
                .filter(is_meant)
                .collect();
            sets.initializing
                .retain(|each| !doomed.contains(&each.topic_id));
            sets.initialized
                .retain(|each| !doomed.contains(&each.topic_id));
            sets.deleting.extend(&doomed);
            sets.awaited.retain(|name| {
                group
                    .cluster
                    .topic(name)
                    .is_none_or(|(id, _)| !is_meant(&id))
            });
            group.write_state_sets(&sets);
            let names = doomed
                .iter()
                .filter_map(|topic| group.cluster.topic_name(*topic));
            let sizes = names.filter_map(|name| group.cluster.topic(name));
            Ok(sizes
                .flat_map(|(topic_id, count)| partitions_up_to(topic_id, count))
                .collect())
        })
    }

    /// The last step of DeleteShareGroupOffsets, if every deletion has succeeded. After a failure the
    /// lock must run out, because a late deletion would remove state that a new member uses.
    pub fn finish_share_deletion(
        &mut self,
        token: Token,
        id: &str,
        topics: &BTreeSet<TopicId>,
    ) -> Outcome {
        self.respond_with_partitions(token, id, |group| {
            group.volatile.locked_until = None;
            let mut sets = group.state_sets();
            sets.deleting.retain(|topic| !topics.contains(topic));
            group.write_state_sets(&sets);
            Ok(Partitions::new())
        })
    }

    /// The last step of DeleteGroups, if the state of all topics has been deleted.
    pub fn delete_share_group(&mut self, token: Token, id: &str) -> Outcome {
        if let Some(group) = self.modern.share.get_mut(id) {
            let sets = group.state_sets();
            group.volatile.locked_until = None;
            group.volatile.is_state_deleted =
                sets.initializing.is_empty() && sets.initialized.is_empty();
        }
        self.delete_group(token, id)
    }

    fn respond_with_partitions(
        &mut self,
        token: Token,
        id: &str,
        step: impl FnOnce(&mut ShareGroup) -> Result<Partitions, GroupError>,
    ) -> Outcome {
        let (result, mut out) = (self.change(id, step), Outcome::default());
        self.settle(
            id,
            Some((token, Response::SharePartitions(result))),
            &mut out,
        );
        out
    }
}

impl ShareGroup {
    /// Whether share coordinators may have state that a deletion of the group would leave behind.
    pub(crate) fn has_state(&self) -> bool {
        !self.volatile.is_state_deleted
    }

    pub(super) fn is_locked(&self, now: Now) -> bool {
        self.volatile
            .locked_until
            .is_some_and(|until| now.monotonic < until)
    }

    pub(super) fn lock(&mut self, now: Now) {
        self.volatile.locked_until = Some(now.monotonic.plus_ms(LOCK_MS));
    }

    fn lock_empty(&mut self, now: Now) -> Result<(), GroupError> {
        if !self.is_empty() {
            let code = ErrorCode::NonEmptyGroup;
            return Err(GroupError::new(code, code.message()));
        } else if self.is_locked(now) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        self.lock(now);
        Ok(())
    }
}
