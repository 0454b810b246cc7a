//! ConsumerGroupHeartbeat: a member joins, reports its partitions, receives its assignment or leaves.

use std::collections::BTreeSet;

use strandline_types::Now;
use strandline_wire::ErrorCode;

use super::group::ConsumerGroup;
use super::record::{AWAY_EPOCH, MemberMetadata, MemberState, Partitions};
use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::modern::{GroupType, JOIN_EPOCH, LEAVE_EPOCH, News};
use crate::outcome::{Outcome, Token};
use crate::response::Response;

/// A field that is `None` has not changed since the member's last heartbeat.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct HeartbeatRequest {
    pub group: String,
    pub member_id: String,
    /// 0 joins, −1 leaves, and −2 leaves while the member's instance keeps its partitions.
    pub member_epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<BTreeSet<String>>,
    /// The caller has checked the syntax. An empty pattern removes the last one.
    pub pattern: Option<String>,
    pub assignor: Option<String>,
    pub owned: Option<Partitions>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeartbeatResponse {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None` if the assignment has not changed.
    pub assignment: Option<Partitions>,
    /// The caller should match this pattern against the topics that the member may describe, and
    /// pass the result to [`GroupCoordinator::pattern_resolved`].
    pub resolve: Option<String>,
}

impl HeartbeatRequest {
    /// Checks the fields against each other.
    pub fn validate(&self) -> Result<(), GroupError> {
        let is_blank = |text: &str| text.trim().is_empty();
        let joins = self.member_epoch == JOIN_EPOCH;
        let keys = [&self.group, &self.member_id]
            .into_iter()
            .chain(&self.pattern);
        let problem = if is_blank(&self.member_id) {
            "MemberId can't be empty."
        } else if is_blank(&self.group) {
            "GroupId can't be empty."
        } else if self.instance_id.as_deref().is_some_and(is_blank) {
            "InstanceId can't be empty."
        } else if self.rack_id.as_deref().is_some_and(is_blank) {
            "RackId can't be empty."
        } else if joins && self.rebalance_timeout_ms.is_none() {
            "RebalanceTimeoutMs must be provided in first request."
        } else if joins && self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
            "TopicPartitions must be empty when (re-)joining."
        } else if joins && self.topics.is_none() && self.pattern.is_none() {
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
        } else if self.member_epoch == AWAY_EPOCH && self.instance_id.is_none() {
            "InstanceId can't be null."
        } else if self.member_epoch < AWAY_EPOCH {
            "MemberEpoch is invalid."
        } else if keys
            .map(String::len)
            .any(|length| length > i16::MAX as usize)
        {
            "GroupId, MemberId and SubscribedTopicRegex may each have 32767 bytes."
        } else {
            return Ok(());
        };
        Err(GroupError::new(ErrorCode::InvalidRequest, problem))
    }

    /// The client sends every field after an error or a lost response.
    fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        subscribes && self.rebalance_timeout_ms.is_some() && self.owned.is_some()
    }

    /// The member's metadata with the fields of this request; `None` if they change nothing.
    fn changed(&self, before: Option<&MemberMetadata>) -> Option<MemberMetadata> {
        fn keeps<T: PartialEq>(sent: Option<&T>, known: Option<&T>) -> bool {
            sent.is_none() || sent == known
        }
        let is_same = before.is_some_and(|known| {
            keeps(self.instance_id.as_ref(), known.instance_id.as_ref())
                && keeps(self.rack_id.as_ref(), known.rack_id.as_ref())
                && keeps(self.assignor.as_ref(), known.assignor.as_ref())
                && keeps(
                    self.rebalance_timeout_ms.as_ref(),
                    Some(&known.rebalance_timeout_ms),
                )
                && keeps(self.topics.as_ref(), Some(&known.topics))
                && keeps(self.pattern.as_ref(), Some(&known.pattern))
                && (&self.client_id, &self.client_host) == (&known.client_id, &known.client_host)
                && known.classic.is_none()
        });
        if is_same {
            return None;
        }
        let known = before.cloned().unwrap_or_default();
        Some(MemberMetadata {
            instance_id: self.instance_id.clone().or(known.instance_id),
            rack_id: self.rack_id.clone().or(known.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.clone().unwrap_or(known.topics),
            pattern: self.pattern.clone().unwrap_or(known.pattern),
            rebalance_timeout_ms: self
                .rebalance_timeout_ms
                .unwrap_or(known.rebalance_timeout_ms),
            assignor: self.assignor.clone().or(known.assignor),
            classic: None,
        })
    }
}

impl GroupCoordinator {
    /// The request has passed [`HeartbeatRequest::validate`]. [`Self::take_responses`] has the response.
    pub fn consumer_heartbeat(
        &mut self,
        token: Token,
        request: &HeartbeatRequest,
        now: Now,
    ) -> Outcome {
        let mut out = Outcome::default();
        let result = self.try_heartbeat(request, now, &mut out);
        let has_news = result.as_ref().is_ok_and(|response| {
            request.member_epoch < JOIN_EPOCH
                || response.member_epoch != request.member_epoch
                || response.assignment.is_some()
        });
        let news = if has_news { News::Some } else { News::None };
        let reply = (token, Response::ConsumerHeartbeat(result));
        self.settle_heartbeat(&request.group, reply, news, &mut out);
        out
    }

    fn try_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        now: Now,
        out: &mut Outcome,
    ) -> Result<HeartbeatResponse, GroupError> {
        let (id, member) = (request.group.as_str(), request.member_id.as_str());
        if let Some(name) = &request.assignor {
            self.check_assignor(id, name)?;
        }
        if self.is_blocked(id) {
            if let Some(group) = self.consumer_group(id) {
                group.renew_session(member, now);
            }
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        let classic = self.groups.get(id);
        // A deletion, a downgrade or a classic rebalance is being written.
        if classic.is_some_and(crate::classic::Group::is_appending) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        match self.group_type(id) {
            Some(GroupType::Consumer) => {}
            None | Some(GroupType::Classic) if request.member_epoch == JOIN_EPOCH => {
                return self.join_first(request, now, out);
            }
            _ => return Err(self.not_found(id, GroupType::Consumer)),
        }
        let group = self.consumer_group(id).ok_or(ErrorCode::GroupIdNotFound)?;
        if request.member_epoch >= JOIN_EPOCH {
            return group.heartbeat(request, now);
        }
        let identified = group.identify(member, request.instance_id.as_deref());
        identified.map_err(|code| group.identity_error(code, request))?;
        if request.member_epoch == LEAVE_EPOCH {
            self.fence(id, &BTreeSet::from([member.to_owned()]), now, out);
        } else {
            group.leave_for_a_while(member);
        }
        Ok(HeartbeatResponse {
            member_epoch: request.member_epoch,
            ..HeartbeatResponse::default()
        })
    }

    fn check_assignor(&self, group: &str, name: &str) -> Result<(), GroupError> {
        let config = self.cluster.config(group);
        let known = || config.assignors.iter().map(|assignor| assignor.name());
        if known().any(|known| known == name) {
            return Ok(());
        }
        let known = known().collect::<Vec<_>>().join(", ");
        let message =
            format!("ServerAssignor {name} is not supported. Supported assignors: {known}.");
        Err(GroupError::new(ErrorCode::UnsupportedAssignor, message))
    }

    /// Creates the group, or upgrades the classic one. A request that fails changes neither.
    fn join_first(
        &mut self,
        request: &HeartbeatRequest,
        now: Now,
        out: &mut Outcome,
    ) -> Result<HeartbeatResponse, GroupError> {
        let mut group = self.upgraded(&request.group, now)?;
        let response = group.heartbeat(request, now)?;
        self.install_upgraded(group, now, out);
        Ok(response)
    }
}

impl ConsumerGroup {
    fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        now: Now,
    ) -> Result<HeartbeatResponse, GroupError> {
        let id = request.member_id.as_str();
        if self.changes_nothing(request) {
            self.sessions.renew(id, self.config.session_timeout_ms, now);
            self.sessions.clear_rebalance(id);
            return Ok(HeartbeatResponse {
                member_epoch: request.member_epoch,
                heartbeat_interval_ms: self.config.heartbeat_interval_ms,
                ..HeartbeatResponse::default()
            });
        }
        let replaced = self.admit(request)?;
        let before = self.member(replaced.as_deref().unwrap_or(id));
        let changed = request.changed(before);
        self.check_capacity(id, replaced.as_deref(), changed.as_ref())?;
        if let Some(replaced) = &replaced {
            self.replace_member(replaced, id);
        }
        let resubscribed = self.update_member(id, changed);
        self.update_target(now);
        let reassigned = self.reconcile(id, resubscribed, request.owned.as_ref());
        self.renew_session(id, now);
        if self.current(id).state != MemberState::Unrevoked {
            self.sessions.clear_rebalance(id);
        } else if reassigned {
            self.sessions.clear_rebalance(id);
            self.start_rebalance_deadline(id, now);
        }
        let resolve = self.pattern_to_resolve(id, now);
        let current = self.current(id);
        let tells = reassigned || request.member_epoch == JOIN_EPOCH || request.is_full();
        Ok(HeartbeatResponse {
            member_epoch: current.epoch,
            heartbeat_interval_ms: self.config.heartbeat_interval_ms,
            assignment: tells.then(|| current.assigned.keys().copied().collect()),
            resolve,
        })
    }

    /// Recognises the usual heartbeat, of a stable member in a group at rest, with one look-up in each map.
    fn changes_nothing(&self, request: &HeartbeatRequest) -> bool {
        let (id, epoch) = (request.member_id.as_str(), request.member_epoch);
        if request.is_full()
            || [self.epoch(), self.target_epoch()] != [epoch; 2]
            || self.hashed_version != Some(self.cluster.version())
        {
            return false;
        }
        let (member, current) = (
            self.identify(id, request.instance_id.as_deref()),
            self.current(id),
        );
        (current.state, current.epoch) == (MemberState::Stable, epoch)
            && member.is_ok_and(|member| {
                member.pattern.is_empty() && request.changed(Some(member)).is_none()
            })
    }

    /// Checks the member's identity and epoch. Returns the static member that the sender replaces.
    fn admit(&self, request: &HeartbeatRequest) -> Result<Option<String>, GroupError> {
        let (id, instance) = (request.member_id.as_str(), request.instance_id.as_deref());
        if request.member_epoch == JOIN_EPOCH {
            let Some(holder) = instance.and_then(|instance| self.index.instances.get(instance))
            else {
                return Ok(None);
            };
            let is_classic = self
                .member(holder)
                .is_some_and(|member| member.classic.is_some());
            if is_classic || self.current(holder).epoch == AWAY_EPOCH {
                return Ok(Some(holder.clone()));
            }
            // The holder itself may have missed the response to its join.
            if holder == id {
                return Ok(None);
            }
            let message = format!(
                "Static member {id} with instance id {} cannot join the group because the instance id is owned by {holder} member.",
                instance.unwrap_or_default()
            );
            return Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        let identified = self.identify(id, instance);
        identified.map_err(|code| self.identity_error(code, request))?;
        let (sent, current) = (request.member_epoch, self.current(id));
        let owns_no_more =
            |owned: &Partitions| owned.iter().all(|p| current.assigned.contains_key(p));
        let missed_response = sent == current.previous_epoch
            && sent < current.epoch
            && request.owned.as_ref().is_some_and(owns_no_more);
        if sent == current.epoch || missed_response {
            return Ok(None);
        }
        let message = format!(
            "The consumer group member has a {} member epoch ({sent}) than the one known by the group coordinator ({}). \
             The member must abandon all its partitions and rejoin.",
            if sent > current.epoch {
                "greater"
            } else {
                "smaller"
            },
            current.epoch
        );
        Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
    }

    fn identity_error(&self, code: ErrorCode, request: &HeartbeatRequest) -> GroupError {
        let id = &request.member_id;
        let message = match &request.instance_id {
            None => format!("Member {id} is not a member of group {}.", self.id),
            Some(instance) => match self.index.instances.get(instance) {
                None => format!("Instance id {instance} is unknown."),
                Some(holder) => format!(
                    "Static member {id} with instance id {instance} was fenced by member {holder}."
                ),
            },
        };
        GroupError::new(code, message)
    }
}
