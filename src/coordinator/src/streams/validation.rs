//! The checks of a StreamsGroupHeartbeat that need no group.

use std::collections::BTreeSet;

use strandline_wire::ErrorCode;
use strandline_wire::streams::{Subtopology, Topology};

use super::heartbeat::StreamsHeartbeatRequest;
use crate::group_error::GroupError;
use crate::modern::{JOIN_EPOCH, LEAVE_EPOCH, check_ids};

/// The derivation of partition counts takes quadratic time in the worst case.
const MAX_SUBTOPOLOGIES: usize = 4096;

impl StreamsHeartbeatRequest {
    /// The caller checks the names of topics.
    pub fn validate(&self) -> Result<(), GroupError> {
        let request = &self.message;
        check_ids(
            &request.group_id,
            &request.member_id,
            request.rack_id.as_deref(),
        )?;
        let joins = request.member_epoch == JOIN_EPOCH;
        let lists = [
            &request.active_tasks,
            &request.standby_tasks,
            &request.warmup_tasks,
        ];
        let problem = if request.instance_id.is_some() {
            "Static membership is not yet supported."
        } else if request.task_offsets.is_some() || request.task_end_offsets.is_some() {
            "TaskOffsets are not supported yet."
        } else if request
            .warmup_tasks
            .as_ref()
            .is_some_and(|tasks| !tasks.is_empty())
        {
            "WarmupTasks are not supported yet."
        } else if request.member_epoch < LEAVE_EPOCH {
            "MemberEpoch is invalid."
        } else if joins && request.rebalance_timeout_ms == -1 {
            "RebalanceTimeoutMs must be provided in first request."
        } else if joins
            && lists
                .iter()
                .any(|list| list.as_ref().is_none_or(|tasks| !tasks.is_empty()))
        {
            "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining."
        } else if lists.iter().any(|list| list.is_some()) && lists.iter().any(|list| list.is_none())
        {
            "If one task-type is non-null, all must be non-null."
        } else if joins && request.topology.is_none() {
            "Topology must be non-null when (re-)joining."
        } else if !joins && request.topology.is_some() {
            "Topology can only be provided when (re-)joining."
        } else {
            return request.topology.as_ref().map_or(Ok(()), check_topology);
        };
        Err(GroupError::invalid_request(problem))
    }
}

pub(super) fn invalid_topology(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::StreamsInvalidTopology, message)
}

fn check_topology(topology: &Topology) -> Result<(), GroupError> {
    let ids: BTreeSet<_> = topology.subtopologies.iter().map(|each| &each.id).collect();
    if topology.subtopologies.len() > MAX_SUBTOPOLOGIES {
        return Err(invalid_topology(format!(
            "A topology may have {MAX_SUBTOPOLOGIES} subtopologies."
        )));
    } else if ids.len() < topology.subtopologies.len() {
        return Err(invalid_topology("Two subtopologies have the same id."));
    } else if topology.epoch < 0 {
        return Err(invalid_topology("The topology epoch is negative."));
    }
    topology
        .subtopologies
        .iter()
        .try_for_each(check_subtopology)
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.id;
    let within = |positions: &[i16], length: usize| {
        positions
            .iter()
            .all(|at| usize::try_from(*at).is_ok_and(|at| at < length))
    };
    let has_known_topics = subtopology.copartition_groups.iter().all(|group| {
        within(&group.source_topics, subtopology.source_topics.len())
            && within(
                &group.repartition_source_topics,
                subtopology.repartition_source_topics.len(),
            )
    });
    let problem = if !subtopology.source_topic_regex.is_empty() {
        return Err(GroupError::invalid_request(
            "Regular expressions for source topics are not supported yet.",
        ));
    } else if let Some(topic) = subtopology
        .state_changelog_topics
        .iter()
        .find(|topic| topic.partitions != 0)
    {
        format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        )
    } else if let Some(topic) = subtopology
        .repartition_source_topics
        .iter()
        .find(|topic| topic.partitions < 0)
    {
        format!(
            "Repartition topic {} has a negative partition count.",
            topic.name
        )
    } else if subtopology.input_topics().next().is_none() {
        format!("No source topics found for subtopology {id}")
    } else if !has_known_topics {
        format!("A copartition group of subtopology {id} names a topic that the subtopology lacks.")
    } else {
        return Ok(());
    };
    Err(invalid_topology(problem))
}
