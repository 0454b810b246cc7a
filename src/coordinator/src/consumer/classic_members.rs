//! Members that use the classic protocol in a consumer group. A member's generation is its epoch.
//! JoinGroup reconciles, SyncGroup returns the assignment, and Heartbeat asks for the next JoinGroup.

use std::collections::BTreeSet;

use strandline_types::Now;
use strandline_wire::ErrorCode;

use super::embedded::{CONSUMER, decode_subscription, encode_assignment};
use super::group::ConsumerGroup;
use super::record::{ClassicMetadata, MemberMetadata, MemberState};
use crate::coordinator::GroupCoordinator;
use crate::outcome::{Outcome, Token};
use crate::reply::{JoinRequest, LeaveMember, MemberIdentity, Reply, SyncRequest};
use crate::response::Response;

impl GroupCoordinator {
    /// An error names the member id for the response.
    pub(crate) fn join_consumer_group(
        &mut self,
        token: Token,
        request: &JoinRequest,
        now: Now,
        out: &mut Outcome,
    ) -> Result<(), (ErrorCode, String)> {
        let failed = |code| (code, request.member_id.clone());
        let group = self.unblocked(&request.group).map_err(failed)?;
        let is_new = request.member_id.is_empty();
        let id = if is_new {
            &request.new_member_suffix
        } else {
            &request.member_id
        };
        group.check_classic_join(id, request).map_err(failed)?;
        if is_new && request.instance_id.is_none() && request.require_known_member_id {
            return Err((ErrorCode::MemberIdRequired, id.clone()));
        }
        let was_classic = group.index.classic_members == group.durable.members.len();
        group.classic_join(id, request, now).map_err(failed)?;
        let reply = Reply::Join {
            error: ErrorCode::None,
            generation: group.current(id).epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: request.protocols.first().map(|(name, _)| name.clone()),
            leader: String::new(),
            member_id: id.clone(),
            members: Vec::new(),
            led_as: None,
        };
        // The member has replaced the last member of the consumer protocol.
        if !was_classic && self.may_downgrade(&request.group) {
            self.downgrade(&request.group, now, out);
        }
        self.settle(&request.group, Some((token, Response::Classic(reply))), out);
        Ok(())
    }

    pub(crate) fn sync_consumer_group(
        &mut self,
        token: Token,
        request: &SyncRequest,
        now: Now,
        out: &mut Outcome,
    ) -> Result<(), ErrorCode> {
        let synced = self.unblocked(&request.group)?.classic_sync(request, now);
        let reply = synced
            .as_ref()
            .ok()
            .map(|reply| (token, Response::Classic(reply.clone())));
        self.settle(&request.group, reply, out);
        synced.map(drop)
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        id: &str,
        sender: &MemberIdentity,
        now: Now,
    ) -> ErrorCode {
        let Some(group) = self.consumer_group(id) else {
            return ErrorCode::UnknownMemberId;
        };
        let checked = group.classic_heartbeat(sender, now);
        self.follow_sessions(id);
        checked.err().unwrap_or(ErrorCode::None)
    }

    /// Removes members of either protocol: administrators send LeaveGroup too.
    pub(crate) fn leave_consumer_group(
        &mut self,
        token: Token,
        id: &str,
        members: &[LeaveMember],
        now: Now,
    ) -> Outcome {
        let mut out = Outcome::default();
        let group = match self.unblocked(id) {
            Ok(group) => group,
            Err(error) => {
                let members = Vec::new();
                out.reply(token, Reply::Leave { error, members });
                return out;
            }
        };
        let mut leaving = BTreeSet::new();
        let results = members.iter().map(|member| {
            let instance = member.instance_id.as_deref();
            let holder = instance.and_then(|instance| group.index.instances.get(instance));
            let id = holder
                .filter(|_| member.member_id.is_empty())
                .unwrap_or(&member.member_id);
            let identified = group
                .identify(id, instance)
                .map(|_| leaving.insert(id.clone()));
            identified.err().unwrap_or(ErrorCode::None)
        });
        let (error, members) = (ErrorCode::None, results.collect());
        self.fence(id, &leaving, now, &mut out);
        let response = Response::Classic(Reply::Leave { error, members });
        self.settle(id, Some((token, response)), &mut out);
        out
    }

    fn unblocked(&mut self, id: &str) -> Result<&mut ConsumerGroup, ErrorCode> {
        if self.is_blocked(id) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.consumer_group(id).ok_or(ErrorCode::UnknownMemberId)
    }
}

impl ConsumerGroup {
    fn check_classic_join(&self, id: &str, request: &JoinRequest) -> Result<(), ErrorCode> {
        let policy = self.config.migration;
        let classic = || {
            self.durable
                .members
                .values()
                .filter_map(|m| m.classic.as_ref())
        };
        let all_support =
            |name: &str| classic().all(|c| c.protocols.iter().any(|(own, _)| own == name));
        if !(policy.upgrades || policy.downgrades)
            || request.protocol_type != CONSUMER
            || !request.protocols.iter().any(|(name, _)| all_support(name))
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if request.instance_id.is_some() && !request.member_id.is_empty() {
            self.identify(id, request.instance_id.as_deref())?;
        }
        Ok(())
    }

    fn classic_join(&mut self, id: &str, request: &JoinRequest, now: Now) -> Result<(), ErrorCode> {
        let first = request.protocols.first();
        let subscription =
            first.and_then(|(_, bytes)| decode_subscription(bytes, &*self.cluster).ok());
        let subscription = subscription.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let instance = request.instance_id.as_ref();
        let holder = instance.and_then(|instance| self.index.instances.get(instance));
        let replaced = holder.filter(|holder| *holder != id).cloned();
        let before = self.member(replaced.as_deref().unwrap_or(id));
        let metadata = MemberMetadata {
            instance_id: instance
                .or(before.and_then(|m| m.instance_id.as_ref()))
                .cloned(),
            rack_id: subscription.rack_id,
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: subscription.topics,
            pattern: String::new(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignor: before.and_then(|member| member.assignor.clone()),
            classic: Some(ClassicMetadata {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols.clone(),
            }),
        };
        let changed = Some(metadata).filter(|metadata| before != Some(metadata));
        let fits = self.check_capacity(id, replaced.as_deref(), changed.as_ref());
        fits.map_err(|error| error.code)?;
        if let Some(replaced) = &replaced {
            self.replace_member(replaced, id);
        }
        let resubscribed = self.update_member(id, changed);
        self.update_target(now);
        self.reconcile(id, resubscribed, Some(&subscription.owned));
        self.renew_session(id, now);
        self.sessions.clear_rebalance(id);
        self.start_rebalance_deadline(id, now);
        Ok(())
    }

    fn classic_sync(&mut self, request: &SyncRequest, now: Now) -> Result<Reply, ErrorCode> {
        let id = request.member.member_id.as_str();
        let classic = self.check_generation(&request.member)?;
        let (protocol, subscription) = classic
            .protocols
            .first()
            .ok_or(ErrorCode::InconsistentGroupProtocol)?;
        if request
            .protocol_type
            .as_ref()
            .is_some_and(|kind| kind != CONSUMER)
            || request
                .protocol
                .as_ref()
                .is_some_and(|name| name != protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let current = self.current(id);
        if current.epoch != self.target_epoch() && current.state != MemberState::Unrevoked {
            self.start_rebalance_deadline(id, now);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assignment = encode_assignment(current.assigned.keys(), subscription, &*self.cluster);
        self.renew_session(id, now);
        self.sessions.clear_rebalance(id);
        Ok(Reply::Sync {
            error: ErrorCode::None,
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment,
        })
    }

    fn classic_heartbeat(&mut self, sender: &MemberIdentity, now: Now) -> Result<(), ErrorCode> {
        let id = sender.member_id.as_str();
        self.check_generation(sender)?;
        self.renew_session(id, now);
        let current = self.current(id);
        let can_advance = match current.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !self.missing(id).any(|p| self.is_held_by_another(id, p)),
        };
        // Only a JoinGroup or a heartbeat of the consumer protocol computes the target.
        let needs_target = self.target_epoch() != self.epoch()
            && self.index.classic_members == self.durable.members.len();
        if can_advance || needs_target || current.epoch != self.target_epoch() {
            self.start_rebalance_deadline(id, now);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    fn check_generation(&self, sender: &MemberIdentity) -> Result<&ClassicMetadata, ErrorCode> {
        let member = self.identify(&sender.member_id, sender.instance_id.as_deref())?;
        let classic = member.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
        if sender.generation != self.current(&sender.member_id).epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok(classic)
    }
}
