//! ShareGroupHeartbeat: a member joins, receives its assignment or leaves.

use std::collections::BTreeSet;

use strandline_types::{Now, TopicId};
use strandline_wire::ErrorCode;

use super::assignor::{self, Assignee};
use super::group::ShareGroup;
use super::initialization::Initialization;
use super::record::{Current, Member, Share, Target, partitions_of, topics_of};
use crate::consumer::Partitions;
use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::modern::{JOIN_EPOCH, LEAVE_EPOCH, News, Protocol, Record, check_ids};
use crate::outcome::{Outcome, Token};
use crate::response::Response;

/// The length of a UUID, and Kafka's limit.
const MAX_MEMBER_ID_CHARS: usize = 36;
/// The memory for a partition in a target, an assignment and the list of initialized partitions.
const PARTITION_BYTES: usize = 32;

/// A field that is `None` has not changed since the member's last heartbeat.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ShareHeartbeatRequest {
    pub group: String,
    pub member_id: String,
    /// 0 joins, and −1 leaves.
    pub member_epoch: i32,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareHeartbeatResponse {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None` if the assignment has not changed.
    pub assignment: Option<Partitions>,
    /// The caller should initialize this state, and then call
    /// [`GroupCoordinator::share_state_initialized`] whatever the result.
    pub initialize: Option<Initialization>,
    /// The partitions of `initialize` that are newer than the subscription, and start at offset 0.
    pub new_partitions: Partitions,
}

pub fn check_member_id(id: &str) -> Result<(), GroupError> {
    if id.is_empty() || id.chars().nth(MAX_MEMBER_ID_CHARS).is_some() {
        return Err(GroupError::invalid_request(
            "Invalid member id in the request.",
        ));
    }
    Ok(())
}

impl ShareHeartbeatRequest {
    /// Checks the fields against each other.
    pub fn validate(&self) -> Result<(), GroupError> {
        check_member_id(&self.member_id)?;
        check_ids(&self.group, &self.member_id, self.rack_id.as_deref())?;
        if self.member_epoch == JOIN_EPOCH && self.topics.as_ref().is_none_or(BTreeSet::is_empty) {
            Err(GroupError::invalid_request(
                "SubscribedTopicNames must be set in first request.",
            ))
        } else if self.member_epoch < LEAVE_EPOCH {
            Err(GroupError::invalid_request("MemberEpoch is invalid."))
        } else {
            Ok(())
        }
    }

    /// The member's metadata with the fields of this request; `None` if they change nothing.
    fn changed(&self, before: Option<&Member>) -> Option<Member> {
        let is_same = before.is_some_and(|known| {
            (self.rack_id.is_none() || self.rack_id == known.rack_id)
                && self
                    .topics
                    .as_ref()
                    .is_none_or(|topics| topics.iter().eq(&known.topics))
                && (&self.client_id, &self.client_host) == (&known.client_id, &known.client_host)
        });
        (!is_same).then(|| {
            let known = before.cloned().unwrap_or_default();
            Member {
                rack_id: self.rack_id.clone().or(known.rack_id),
                client_id: self.client_id.clone(),
                client_host: self.client_host.clone(),
                topics: self.topics.clone().map_or(known.topics, Vec::from_iter),
            }
        })
    }
}

impl GroupCoordinator {
    /// The request has passed [`ShareHeartbeatRequest::validate`]. [`Self::take_responses`] has the response.
    pub fn share_heartbeat(
        &mut self,
        token: Token,
        request: &ShareHeartbeatRequest,
        now: Now,
    ) -> Outcome {
        let (id, mut out) = (&request.group, Outcome::default());
        self.renew_if_blocked::<Share>(id, &request.member_id, now);
        let step = |group: &mut ShareGroup| group.heartbeat(request, now);
        let result = if request.member_epoch == JOIN_EPOCH {
            self.change_or_create(id, now, &mut out, step)
        } else {
            self.change(id, step)
        };
        let has_news = result.as_ref().is_ok_and(|response| {
            response.member_epoch != request.member_epoch
                || response.assignment.is_some()
                || response.initialize.is_some()
        });
        let news = if has_news { News::Some } else { News::None };
        self.settle_heartbeat(
            id,
            (token, Response::ShareHeartbeat(result)),
            news,
            &mut out,
        );
        out
    }
}

impl ShareGroup {
    fn heartbeat(
        &mut self,
        request: &ShareHeartbeatRequest,
        now: Now,
    ) -> Result<ShareHeartbeatResponse, GroupError> {
        let id = request.member_id.as_str();
        if request.member_epoch == LEAVE_EPOCH {
            self.member(id)?;
            self.fence(id);
            return Ok(ShareHeartbeatResponse {
                member_epoch: LEAVE_EPOCH,
                ..ShareHeartbeatResponse::default()
            });
        }
        self.admit(request, now)?;
        let resubscribed = self.update_member(id, request)?;
        if resubscribed || self.has_new_topic_metadata() {
            self.bump_epoch();
        }
        self.update_target(now);
        let reassigned = self.reconcile(id, resubscribed);
        Share::renew_session(self, id, now);
        let (initialize, new_partitions) = self.begin_initialization(now).unzip();
        let current = self.durable.current.get(id);
        let member_epoch = current.map_or(0, |current| current.epoch);
        let tells = reassigned || request.topics.is_some();
        Ok(ShareHeartbeatResponse {
            member_epoch,
            heartbeat_interval_ms: self.config.heartbeat_interval_ms,
            assignment: current
                .filter(|_| tells)
                .map(|current| partitions_of(&current.topics)),
            initialize,
            new_partitions: new_partitions.unwrap_or_default(),
        })
    }

    fn admit(&self, request: &ShareHeartbeatRequest, now: Now) -> Result<(), GroupError> {
        let (id, sent) = (request.member_id.as_str(), request.member_epoch);
        self.check_size(id, self.config.max_size)?;
        if sent == JOIN_EPOCH {
            let is_free = !self.is_locked(now);
            return is_free
                .then_some(())
                .ok_or(ErrorCode::CoordinatorLoadInProgress.into());
        }
        self.member(id)?;
        let current = self.durable.current.get(id);
        let (epoch, previous) =
            current.map_or((0, -1), |current| (current.epoch, current.previous_epoch));
        if sent == epoch || sent == previous && sent < epoch {
            Ok(())
        } else {
            Err(Self::fenced_epoch(sent, epoch))
        }
    }

    /// Returns whether the subscription has changed.
    fn update_member(
        &mut self,
        id: &str,
        request: &ShareHeartbeatRequest,
    ) -> Result<bool, GroupError> {
        let before = self.durable.members.get(id);
        let Some(after) = request.changed(before) else {
            return Ok(false);
        };
        let resubscribed = before.is_none_or(|before| before.topics != after.topics);
        let new = after
            .topics
            .iter()
            .filter(|topic| !self.volatile.topics.contains(*topic));
        let partitions = new
            .filter_map(|topic| self.cluster.topic(topic))
            .map(|(_, count)| count as usize);
        self.check_memory(id, &after, partitions.sum::<usize>() * PARTITION_BYTES)?;
        self.write(Record::Member(id.to_owned(), Some(after)));
        Ok(resubscribed)
    }

    fn has_new_topic_metadata(&mut self) -> bool {
        let version = self.cluster.version();
        self.volatile.hashed_version.replace(version) != Some(version)
            && self.metadata_hash()
                != self
                    .durable
                    .epoch
                    .as_ref()
                    .map_or(0, |record| record.metadata_hash)
    }

    fn update_target(&mut self, now: Now) {
        if self.target_epoch() == self.epoch()
            || self.is_target_recent(self.config.assignment_interval_ms, now)
        {
            return;
        }
        let members = self.durable.members.iter().map(|(id, member)| {
            let topics = member
                .topics
                .iter()
                .filter_map(|name| self.cluster.topic(name));
            let target = self.durable.targets.get(id);
            Assignee {
                topics: topics.map(|(id, _)| id).collect(),
                current: target.map_or_default(|target| partitions_of(&target.topics)),
            }
        });
        let targets =
            assignor::assign(&members.collect::<Vec<_>>(), &self.state_sets().initialized);
        let targets = targets.iter().map(|target| Target {
            topics: topics_of(target),
        });
        self.write_targets(targets.collect(), self.epoch(), now);
    }

    /// Gives the member its target, as far as it still subscribes. Returns whether its partitions have changed.
    fn reconcile(&mut self, id: &str, resubscribed: bool) -> bool {
        let epoch = self.target_epoch();
        if !resubscribed
            && self
                .durable
                .current
                .get(id)
                .is_some_and(|current| current.epoch == epoch)
        {
            return false;
        }
        let before = self.durable.current.get(id).cloned().unwrap_or_default();
        let subscribed = self
            .durable
            .members
            .get(id)
            .map_or(&[][..], |member| &member.topics);
        let mut topics = self
            .durable
            .targets
            .get(id)
            .map_or_default(|target| target.topics.clone());
        topics.retain(|topic| {
            let name = self.cluster.topic_name(TopicId(topic.topic_id));
            name.is_some_and(|name| {
                subscribed
                    .binary_search_by(|own| own.as_str().cmp(name))
                    .is_ok()
            })
        });
        let previous_epoch = if before.epoch == epoch {
            before.previous_epoch
        } else {
            before.epoch
        };
        let reassigned = partitions_of(&topics) != partitions_of(&before.topics);
        let after = Current {
            epoch,
            previous_epoch,
            state: 0,
            topics,
        };
        if after != before {
            self.write(Record::Current(id.to_owned(), Some(after)));
        }
        reassigned
    }
}
