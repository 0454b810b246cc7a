//! The members of the quorum, and which of them vote.
//!
//! A process that is no member asks the leader to become one. The member votes if
//! `controller.quorum.voters` names it or an operator has added it, or if its `node.id` is a
//! voter's, unless an operator has removed it. The operator's decision is a committed record, so
//! every later leader works towards the same voters. A new voter catches up before it votes, and
//! takes the place of the member that had its `node.id` before. A voter with an empty disk is a new
//! member, so nobody relies on the votes and entries that it has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use strandline_metadata::controller::Command;
use strandline_types::BrokerId;
use thiserror::Error;
use tokio::sync::watch::error::RecvError;
use tokio::time::error::Elapsed;

use crate::node::Node;
use crate::rpc::{Request, Response, SubmitFailure, VoterChange, VoterChangeError};
use crate::types::{Member, NodeId};

/// How long a joining member may take to catch up before the attempt fails and is repeated.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const JOIN_RETRY: Duration = Duration::from_millis(200);
/// The time between attempts to change the voters to the wanted ones.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);

type WriteError = RaftError<NodeId, ClientWriteError<NodeId, Member>>;

/// Why the leader has not changed the membership.
#[derive(Debug, Error)]
pub(crate) enum MembershipError {
    #[error("not the leader")]
    NotLeader,
    #[error("node.id {0} is taken by a running process")]
    NodeIdTaken(i32),
    /// The new member has not caught up in time.
    #[error(transparent)]
    TimedOut(#[from] Elapsed),
    #[error(transparent)]
    Write(Box<WriteError>),
    /// Raft has stopped.
    #[error(transparent)]
    Stopped(#[from] RecvError),
}

impl From<WriteError> for MembershipError {
    fn from(error: WriteError) -> Self {
        Self::Write(Box::new(error))
    }
}

impl Node {
    fn should_vote(&self, member: &Member) -> bool {
        let committed_vote = self
            .image
            .borrow()
            .voters
            .get(&BrokerId(member.node_id))
            .copied();
        // No configuration and no record names the founder of a dynamic quorum.
        let succeeds_voter = || {
            let membership = self.raft.metrics().borrow().membership_config.clone();
            let membership = membership.membership();
            let mut voters = membership
                .voter_ids()
                .filter_map(|id| membership.get_node(&id));
            voters.any(|voter| voter.node_id == member.node_id)
        };
        !member.address.is_empty()
            && committed_vote
                .unwrap_or_else(|| self.voters.contains_key(&member.node_id) || succeeds_voter())
    }

    /// Makes a process a member, or updates the leader's record of a member. Only on the leader.
    pub async fn add_member(&self, id: NodeId, member: Member) -> Result<(), MembershipError> {
        let _guard = self.membership_lock.lock().await;
        let metrics = self.raft.metrics().borrow().clone();
        if !self.leads_with_majority() || metrics.last_applied < self.recovered_end {
            return Err(MembershipError::NotLeader);
        }
        let membership = metrics.membership_config.membership();
        let votes = self.should_vote(&member);
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();

        if let Some(known) = membership.get_node(&id) {
            if *known != member {
                let changed = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
                self.raft.change_membership(changed, true).await?;
                return Ok(());
            }
            if voters.contains(&id) || !votes {
                return Ok(());
            }
        }
        let former: BTreeSet<NodeId> = membership
            .nodes()
            .filter(|(other, node)| **other != id && node.node_id == member.node_id)
            .map(|(other, _)| *other)
            .collect();
        if former
            .iter()
            .any(|f| self.peers.connection_to(*f).is_some())
        {
            return Err(MembershipError::NodeIdTaken(member.node_id));
        }
        let node_id = member.node_id;
        let adding = self.raft.add_learner(id, member, votes);
        tokio::time::timeout(JOIN_TIMEOUT, adding).await??;
        if votes {
            let mut next: BTreeSet<NodeId> = voters.difference(&former).copied().collect();
            next.insert(id);
            self.raft.change_membership(next, false).await?;
            tracing::info!(node_id, replaced = ?former, "a voter has joined the quorum");
        }
        let left: BTreeSet<NodeId> = former.difference(&voters).copied().collect();
        if !left.is_empty() {
            self.raft
                .change_membership(ChangeMembers::RemoveNodes(left), false)
                .await?;
        }
        Ok(())
    }

    /// Asks for membership as long as this process is no member, the recorded member differs from
    /// it, or it should vote and does not.
    ///
    /// A new member gets the entry that adds it before that entry is committed. The next leader
    /// may lack the entry, and would then never contact the member. So the member asks until it
    /// has applied the entry.
    pub async fn join(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = tokio::time::sleep(JOIN_RETRY) => {}
            }
            let (membership, applied) = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow();
                (metrics.membership_config.clone(), metrics.last_applied)
            };
            let is_applied = *membership.log_id() <= applied;
            let membership = membership.membership();
            let known = membership.get_node(&self.id) == Some(&self.member);
            let votes = membership.voter_ids().any(|v| v == self.id);
            if known && (votes || (is_applied && !self.should_vote(&self.member))) {
                continue;
            }
            if self.leads() {
                if let Err(reason) = self.add_member(self.id, self.member.clone()).await {
                    tracing::debug!(%reason, "the quorum has not recorded this member yet");
                }
                continue;
            }
            for (id, connection) in self.peers.controllers() {
                // Another cluster would make this node a member, and overwrite its log.
                if self.is_outsider(id) {
                    continue;
                }
                let request = Request::Join(self.id, self.member.clone());
                match connection.call(request, JOIN_TIMEOUT).await {
                    Ok(Response::Join(Ok(()))) => break,
                    Ok(Response::Join(Err(reason))) => {
                        tracing::debug!(%reason, "the quorum has not admitted this member yet");
                    }
                    _ => {}
                }
            }
        }
    }

    /// Adds or removes a voter, as the leader.
    pub async fn change_voter(&self, change: VoterChange) -> Result<(), VoterChangeError> {
        if !self.leads_with_majority() {
            return Err(VoterChangeError::NotLeader);
        }
        let work = async {
            let _guard = self.voter_change_lock.lock().await;
            let (id, member) = if change.votes {
                self.wait_for_member(change).await?
            } else {
                self.voter_to_remove(change)?
            };
            let command = Command::SetVoter {
                node_id: BrokerId(change.node_id),
                votes: change.votes,
            };
            self.decide(command.into())
                .await
                .map_err(|failure| match failure {
                    SubmitFailure::NotLeader => VoterChangeError::NotLeader,
                    SubmitFailure::Refused(error) => VoterChangeError::Invalid(error.to_string()),
                    SubmitFailure::Unknown(reason) => VoterChangeError::TimedOut(reason),
                })?;
            let changed = if change.votes {
                self.add_member(id, member).await
            } else {
                self.remove_voters(BTreeSet::from([id])).await
            };
            changed.map_err(|error| VoterChangeError::TimedOut(error.to_string()))
        };
        let timed_out = |_| {
            let reason = format!("not done within {} ms", change.timeout.as_millis());
            VoterChangeError::TimedOut(reason)
        };
        let done = tokio::time::timeout(change.timeout, work).await;
        done.map_err(timed_out)?
    }

    /// Waits until the controller that is to vote is a member.
    async fn wait_for_member(
        &self,
        change: VoterChange,
    ) -> Result<(NodeId, Member), VoterChangeError> {
        let mut metrics = self.raft.metrics();
        let is_requested = |member: &Member| {
            member.node_id == change.node_id && member.directory_id == change.directory_id
        };
        let metrics_with_member = metrics.wait_for(|m| {
            m.membership_config
                .nodes()
                .any(|(_, member)| is_requested(member))
        });
        // The caller's timeout limits this wait.
        let metrics_with_member = metrics_with_member
            .await
            .map_err(|_| VoterChangeError::NotLeader)?;
        let membership = metrics_with_member.membership_config.membership();
        let (id, member) = membership
            .nodes()
            .find(|(_, member)| is_requested(member))
            .expect("it was just seen");
        if membership.voter_ids().any(|v| v == *id) {
            return Err(VoterChangeError::Duplicate(format!(
                "The voter id for {} is already part of the set of voters.",
                change.node_id
            )));
        }
        if member.address.is_empty() {
            return Err(VoterChangeError::Invalid(format!(
                "{} has no controller listener.",
                change.node_id
            )));
        }
        Ok((*id, member.clone()))
    }

    fn voter_to_remove(&self, change: VoterChange) -> Result<(NodeId, Member), VoterChangeError> {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let voters: Vec<(NodeId, Member)> = membership
            .voter_ids()
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect();
        let found = voters.iter().find(|(_, member)| {
            member.node_id == change.node_id && member.directory_id == change.directory_id
        });
        let Some(found) = found else {
            return Err(VoterChangeError::NotFound(format!(
                "Cannot remove voter {} with directory id {} from the set of voters.",
                change.node_id, change.directory_id
            )));
        };
        if voters.len() == 1 {
            let reason = "The last voter cannot be removed.";
            return Err(VoterChangeError::Invalid(reason.into()));
        }
        Ok(found.clone())
    }

    /// Removes the votes of members. Connected members stay as observers. The leader leaves the
    /// membership and joins again as an observer, because openraft lets a leader lead for as long
    /// as it is a member of any kind.
    async fn remove_voters(&self, ids: BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let _guard = self.membership_lock.lock().await;
        let mut metrics = self.raft.metrics();
        let voters: BTreeSet<NodeId> = {
            let state = metrics.borrow();
            state.membership_config.membership().voter_ids().collect()
        };
        let present = |id: &NodeId| self.peers.connection_to(*id).is_some();
        let voting = ids.into_iter().filter(|id| voters.contains(id));
        let (stay, go): (BTreeSet<NodeId>, BTreeSet<NodeId>) = voting.partition(present);
        let leaves = go.contains(&self.id);
        for (ids, retain) in [(stay, true), (go, false)] {
            if ids.is_empty() {
                continue;
            }
            tracing::info!(members = ?ids, "voters leave the quorum");
            self.raft
                .change_membership(ChangeMembers::RemoveVoters(ids), retain)
                .await?;
        }
        if leaves {
            // The leader must change no member again until it has resigned.
            let stepped_down = metrics.wait_for(|m| m.state != ServerState::Leader).await;
            stepped_down?;
        }
        Ok(())
    }

    /// The step that an interrupted change of the members has left out, if any.
    fn missing_step(&self) -> Option<ChangeMembers<NodeId, Member>> {
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let membership = membership.membership();
        // openraft never leaves a joint membership by itself, and needs a majority of both sets.
        if membership.get_joint_config().len() > 1 {
            return Some(ChangeMembers::AddVoterIds(BTreeSet::new()));
        }
        let (present, absent): (Vec<_>, Vec<_>) = membership
            .nodes()
            .partition(|(id, _)| **id == self.id || self.peers.connection_to(**id).is_some());
        let taken: BTreeSet<_> = present.iter().map(|(_, member)| member.node_id).collect();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let replaced = absent
            .into_iter()
            .filter(|(id, member)| !voters.contains(id) && taken.contains(&member.node_id));
        let replaced: BTreeSet<NodeId> = replaced.map(|(id, _)| *id).collect();
        (!replaced.is_empty()).then_some(ChangeMembers::RemoveNodes(replaced))
    }

    async fn take_missing_step(&self) -> Result<(), MembershipError> {
        // A change that holds the lock is not interrupted.
        let Ok(_guard) = self.membership_lock.try_lock() else {
            return Ok(());
        };
        if let Some(step) = self.missing_step().filter(|_| self.leads_with_majority()) {
            tracing::info!(?step, "an interrupted change of the members continues");
            // A running member would never learn of its removal, so a former voter first observes.
            self.raft.change_membership(step, true).await?;
        }
        Ok(())
    }

    /// On the leader: finishes the changes that an election or a closed connection has interrupted.
    /// Removed members lose their vote.
    pub async fn finish_changes(self: Arc<Self>) {
        let mut images = self.image.clone();
        loop {
            let state = self.raft.metrics().borrow().clone();
            if self.is_active(&state) {
                let committed_votes = images.borrow_and_update().voters.clone();
                let membership = state.membership_config.membership();
                let unwanted = |id: &NodeId| {
                    let member = membership.get_node(id);
                    member
                        .is_some_and(|m| committed_votes.get(&BrokerId(m.node_id)) == Some(&false))
                };
                let unwanted: BTreeSet<NodeId> = membership.voter_ids().filter(unwanted).collect();
                let changed = if (1..membership.voter_ids().count()).contains(&unwanted.len()) {
                    self.remove_voters(unwanted).await
                } else {
                    self.take_missing_step().await
                };
                if let Err(reason) = changed {
                    tracing::debug!(%reason, "a change of the members is not finished yet");
                }
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(REMOVAL_RETRY) => {}
            }
        }
    }
}
