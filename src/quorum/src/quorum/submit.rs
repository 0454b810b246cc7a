//! Sends commands to the active controller, or commits them as the active controller.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::controller::{Answer, Command, Refusal};
use strandline_metadata::{ClusterImage, CommandExtension, ControllerCommand};
use thiserror::Error;

use super::Quorum;
use crate::connection::CallError;
use crate::limits::too_large;
use crate::rpc::{Committed, Request, Response, SubmitFailure};
use crate::types::NodeId;

const ITEMS_PER_COMMAND: usize = 1000;

/// How long a command may wait for a leader, and then for this node to apply its records.
pub(super) const SUBMIT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(20);
/// How long a controller that was replaced may still take to respond.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Why a command was not committed.
#[derive(Debug, Error)]
pub enum SubmitError {
    /// The controller has rejected the command, and has proposed nothing.
    #[error("{0}")]
    Refused(Refusal),
    /// Whether the records were committed is not known.
    #[error("metadata quorum: {0}")]
    Unavailable(String),
}

/// A committed command: the image that shows it, and the controller's response.
#[derive(Clone, Debug)]
pub struct Change {
    pub image: Arc<ClusterImage>,
    pub answer: Answer,
}

impl Quorum {
    /// Sends a command to the leader, and waits until this node has applied its records.
    ///
    /// Not cancel safe in effect: a caller that goes away may still have its command committed.
    pub async fn submit(&self, command: Command) -> Result<Change, SubmitError> {
        self.submit_command(command.into()).await
    }

    /// As [`Quorum::submit`], for a command of any level.
    pub async fn submit_command(&self, command: ControllerCommand) -> Result<Change, SubmitError> {
        let deadline = Instant::now() + SUBMIT_TIMEOUT;
        loop {
            match self.submit_once(&command).await {
                Ok(committed) => return self.applied(committed, deadline).await,
                Err(SubmitFailure::Refused(error)) => return Err(SubmitError::Refused(error)),
                Err(SubmitFailure::Unknown(reason)) => {
                    return Err(SubmitError::Unavailable(reason));
                }
                Err(SubmitFailure::NotLeader) if Instant::now() >= deadline => {
                    let reason = "no controller leads the quorum".to_owned();
                    return Err(SubmitError::Unavailable(reason));
                }
                Err(SubmitFailure::NotLeader) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Commits a long list with several commands. An error leaves the earlier ones committed.
    pub async fn submit_in_parts<T: Clone>(
        &self,
        all: &[T],
        command: impl Fn(Vec<T>) -> CommandExtension,
    ) -> Result<(), SubmitError> {
        for part in all.chunks(ITEMS_PER_COMMAND) {
            let command = ControllerCommand::Extension(command(part.to_vec()));
            self.submit_command(command).await?;
        }
        Ok(())
    }

    /// The term in which this process is the active controller, if it is. Its image is then current.
    pub fn active_controller_term(&self) -> Option<u64> {
        let metrics = self.node.raft.metrics().borrow().clone();
        self.node
            .is_active(&metrics)
            .then_some(metrics.current_term)
    }

    /// Commits a decision that this process has made as the active controller of `term`. Fails
    /// after that term. The command is not forwarded, because the next controller may know better.
    ///
    /// Not cancel safe in effect: a caller that goes away may still have its command committed.
    pub async fn submit_as_controller(
        &self,
        term: u64,
        command: Command,
    ) -> Result<Change, SubmitError> {
        let deadline = Instant::now() + SUBMIT_TIMEOUT;
        match self.node.decide_in_term(Some(term), command.into()).await {
            Ok(committed) => self.applied(committed, deadline).await,
            Err(SubmitFailure::Refused(error)) => Err(SubmitError::Refused(error)),
            Err(SubmitFailure::Unknown(reason)) => Err(SubmitError::Unavailable(reason)),
            Err(SubmitFailure::NotLeader) => {
                let reason = format!("this process is not the controller of term {term} any more");
                Err(SubmitError::Unavailable(reason))
            }
        }
    }

    async fn submit_once(&self, command: &ControllerCommand) -> Result<Committed, SubmitFailure> {
        let leader = self.node.raft.metrics().borrow().current_leader;
        let leader = leader.ok_or(SubmitFailure::NotLeader)?;
        if leader == self.node.id {
            return self.node.decide(command.clone()).await;
        }
        let connection = self.node.peers.connection_to(leader);
        let connection = connection.ok_or(SubmitFailure::NotLeader)?;
        let request = Request::Submit(Box::new(command.clone()));
        // A controller that is silent is replaced. The next one does not know the request.
        let mut metrics = self.node.raft.metrics();
        let replaced = async {
            let another = |id: &NodeId| *id != leader;
            let waiting = metrics.wait_for(|m| m.current_leader.as_ref().is_some_and(another));
            if waiting.await.is_err() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(LAST_RESPONSE_TIMEOUT).await;
        };
        let response = tokio::select! {
            response = connection.call(request, SUBMIT_TIMEOUT) => response,
            () = replaced => Err(CallError::NoResponse),
        };
        match response {
            Ok(Response::Submit(result)) => result,
            Ok(Response::Refused(reason)) => Err(SubmitFailure::Unknown(reason)),
            Err(CallError::TooLarge) => Err(too_large()),
            Ok(_) => Err(SubmitFailure::Unknown("unexpected response type".into())),
            Err(CallError::NotSent) => Err(SubmitFailure::NotLeader),
            Err(CallError::NoResponse) => Err(SubmitFailure::Unknown(
                "the controller did not respond".into(),
            )),
        }
    }

    async fn applied(
        &self,
        committed: Committed,
        deadline: Instant,
    ) -> Result<Change, SubmitError> {
        let mut images = self.subscribe();
        let applied = images.wait_for(|image| image.applied_index >= committed.index);
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, applied).await {
            Ok(Ok(image)) => Ok(Change {
                image: image.clone(),
                answer: committed.response,
            }),
            _ => Err(SubmitError::Unavailable(
                "committed, but not applied on this node yet".into(),
            )),
        }
    }
}
