//! StreamsGroupHeartbeat: a member joins with its topology, reports its tasks, receives its
//! assignment or leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_types::Now;
use strandline_wire::ErrorCode;
use strandline_wire::flexible::Field;
use strandline_wire::streams::{
    KeyValue, Status, StatusCode, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    TopicInfo, Topology,
};

use super::assignor::{self, Assignee};
use super::group::{HOLDER_BYTES, StreamsGroup};
use super::record::{GroupEpoch, Member, NOT_VALIDATED, Streams};
use super::tasks::{Tasks, assignment_of, tasks_of};
use super::topics::{ConfiguredTopology, configure, topology_hash};
use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::modern::{
    JOIN_EPOCH, LEAVE_EPOCH, MAX_GROUP_BYTES, ModernGroup, News, Protocol, Record,
};
use crate::outcome::{Outcome, Token};
use crate::response::Response;

const STANDBY_REPLICAS: &str = "num.standby.replicas";

#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeatRequest {
    pub message: StreamsGroupHeartbeatRequest,
    pub client_id: String,
    pub client_host: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsHeartbeat {
    pub response: StreamsGroupHeartbeatResponse,
    /// The caller should create these topics, with the rights of the member.
    pub missing_topics: Vec<TopicInfo>,
}

impl StreamsHeartbeatRequest {
    /// The member's metadata with the fields of this request; `None` if they change nothing.
    fn changed(&self, before: Option<&Member>) -> Option<Member> {
        let sent = &self.message;
        let mut member = before.cloned().unwrap_or_default();
        member.client_id.clone_from(&self.client_id);
        member.client_host.clone_from(&self.client_host);
        member.rack_id = sent.rack_id.clone().or(member.rack_id);
        member.process_id = sent.process_id.clone().unwrap_or(member.process_id);
        member.user_endpoint = sent.user_endpoint.clone().or(member.user_endpoint);
        if sent.rebalance_timeout_ms != -1 {
            member.rebalance_timeout_ms = sent.rebalance_timeout_ms;
        }
        if let Some(topology) = &sent.topology {
            member.topology_epoch = topology.epoch;
        }
        if let Some(tags) = &sent.client_tags {
            member.client_tags.clone_from(tags);
            member.client_tags.sort_by(|a, b| a.key.cmp(&b.key));
        }
        (before != Some(&member)).then_some(member)
    }

    fn owned(&self) -> Option<Tasks> {
        Some(tasks_of(
            self.message.active_tasks.as_ref()?,
            self.message.standby_tasks.as_ref()?,
        ))
    }
}

impl GroupCoordinator {
    /// The request has passed [`StreamsHeartbeatRequest::validate`]. [`Self::take_responses`] has the response.
    pub fn streams_heartbeat(
        &mut self,
        token: Token,
        request: &StreamsHeartbeatRequest,
        now: Now,
    ) -> Outcome {
        let (sent, mut out) = (&request.message, Outcome::default());
        let id = &sent.group_id;
        self.renew_if_blocked::<Streams>(id, &sent.member_id, now);
        let step = |group: &mut StreamsGroup| group.heartbeat(request, now).map(Box::new);
        let result = if sent.member_epoch == JOIN_EPOCH {
            self.change_or_create(id, now, &mut out, step)
        } else {
            self.change(id, step)
        };
        let has_news = result.as_ref().is_ok_and(|done| {
            done.response.member_epoch != sent.member_epoch || done.response.active_tasks.is_some()
        });
        let news = if has_news { News::Some } else { News::None };
        self.settle_heartbeat(
            id,
            (token, Response::StreamsHeartbeat(result)),
            news,
            &mut out,
        );
        out
    }
}

impl StreamsGroup {
    /// Every check comes before the first record, so a request that fails changes nothing.
    fn heartbeat(
        &mut self,
        request: &StreamsHeartbeatRequest,
        now: Now,
    ) -> Result<StreamsHeartbeat, GroupError> {
        let (sent, owned) = (&request.message, request.owned());
        let id = sent.member_id.as_str();
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: id.to_owned(),
            ..StreamsGroupHeartbeatResponse::default()
        };
        if sent.member_epoch == LEAVE_EPOCH {
            self.member(id)?;
            self.note_shutdown(sent);
            self.fence(id, now);
            response.member_epoch = LEAVE_EPOCH;
            return Ok(StreamsHeartbeat {
                response,
                missing_topics: Vec::new(),
            });
        }
        self.admit(sent, owned.as_ref())?;
        let first_topology = self.check_topology(sent.topology.as_ref())?;
        let configured = self.configured(first_topology)?;
        check_tasks(&configured, owned.as_ref())?;
        let changed = request.changed(self.durable.members.get(id));
        if let Some(member) = &changed {
            self.check_memory(
                id,
                member,
                first_topology.map_or(0, |topology| 2 * topology.heap_bytes()),
            )?;
        }
        self.check_task_memory(&configured)?;

        if self.is_empty()
            && self
                .volatile
                .delayed_until
                .is_none_or(|until| until <= now.monotonic)
        {
            self.volatile.delayed_until = Some(
                now.monotonic
                    .plus_ms(self.config.initial_rebalance_delay_ms.into()),
            );
        }
        if let Some(topology) = first_topology {
            self.write(Record::Extra(Some(topology.clone())));
        }
        self.update_epoch(id, changed, &configured);
        let mut status: Vec<Status> = self.stale_topology(id).into_iter().collect();
        status.extend(self.update_target(&configured, now));
        let reassigned = self.reconcile(id, owned.as_ref());
        Streams::renew_session(self, id, now);
        self.note_shutdown(sent);
        if reassigned {
            self.endpoint_changed(id);
        }

        let current = self.current(id);
        // A member that reports other tasks than it was given may have missed a response.
        if reassigned
            || sent.member_epoch == JOIN_EPOCH
            || owned.is_some_and(|owned| !owned.iter().eq(current.assigned().keys()))
        {
            let assignment = assignment_of(current.assigned().keys());
            response.active_tasks = Some(assignment.active_tasks);
            response.standby_tasks = Some(assignment.standby_tasks);
            response.warmup_tasks = Some(assignment.warmup_tasks);
        }
        if sent.endpoint_information_epoch != self.volatile.endpoint_epoch {
            response.partitions_by_user_endpoint = Some(self.endpoints(&configured));
        }
        status.extend(configured.problem.clone());
        status.extend(self.volatile.shutdown_by.as_ref().map(|member| {
            let detail = format!("Streams group member {member} encountered a fatal error and requested a shutdown for the entire application.");
            Status::new(StatusCode::ShutdownApplication, detail)
        }));
        response.status = Some(status);
        response.member_epoch = current.epoch;
        response.heartbeat_interval_ms = self.config.heartbeat_interval_ms;
        response.endpoint_information_epoch = self.volatile.endpoint_epoch;
        Ok(StreamsHeartbeat {
            response,
            missing_topics: configured.missing_topics.clone(),
        })
    }

    fn admit(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        owned: Option<&Tasks>,
    ) -> Result<(), GroupError> {
        let (id, sent) = (request.member_id.as_str(), request.member_epoch);
        if sent == JOIN_EPOCH {
            return self.check_size(id, self.config.max_size);
        }
        self.member(id)?;
        let current = self.current(id);
        let owns_no_more = |owned: &Tasks| {
            let assigned = current.assigned();
            owned.iter().all(|task| assigned.contains_key(task))
        };
        if sent == current.epoch
            || sent == current.previous_epoch
                && sent < current.epoch
                && owned.is_some_and(owns_no_more)
        {
            Ok(())
        } else {
            Err(Self::fenced_epoch(sent, current.epoch))
        }
    }

    /// Returns the request's topology if the group has none yet.
    fn check_topology<'a>(
        &self,
        sent: Option<&'a Topology>,
    ) -> Result<Option<&'a Topology>, GroupError> {
        let by_id = |topology: &Topology| -> BTreeMap<_, _> {
            topology
                .subtopologies
                .iter()
                .map(|each| (each.id.clone(), each.clone()))
                .collect()
        };
        match (&self.durable.extra, sent) {
            (None, _) => Ok(sent),
            (Some(own), Some(sent))
                if sent.epoch > own.epoch
                    || sent.epoch == own.epoch && by_id(own) != by_id(sent) =>
            {
                Err(GroupError::invalid_request(
                    "Topology updates are not supported yet.",
                ))
            }
            _ => Ok(None),
        }
    }

    /// The topology, fitted to the current topics.
    fn configured(
        &mut self,
        first: Option<&Topology>,
    ) -> Result<Arc<ConfiguredTopology>, GroupError> {
        if let Some(topology) = first {
            return configure(topology, &*self.cluster).map(Arc::new);
        }
        // Only a corrupt log has members without a topology. They must join again.
        let topology = self
            .durable
            .extra
            .as_ref()
            .ok_or(ErrorCode::FencedMemberEpoch)?;
        let version = self.cluster.version();
        let known = self.volatile.configured.clone().filter(|known| {
            self.volatile.configured_version == version
                || known.metadata_hash == topology_hash(topology, &*self.cluster)
        });
        let configured =
            known.map_or_else(|| configure(topology, &*self.cluster).map(Arc::new), Ok)?;
        (self.volatile.configured, self.volatile.configured_version) =
            (Some(configured.clone()), version);
        Ok(configured)
    }

    /// Checks that the next target assignment fits into the memory of a group.
    fn check_task_memory(&self, configured: &ConfiguredTopology) -> Result<(), GroupError> {
        let copies = |is_stateful| {
            if is_stateful {
                1 + self.config.standby_replicas.max(0) as usize
            } else {
                1
            }
        };
        let each = configured.subtopologies.iter();
        let bytes = each.map(|(id, each)| {
            (each.tasks as usize)
                .saturating_mul(copies(each.is_stateful) * (HOLDER_BYTES + id.len()))
        });
        let bytes = bytes.fold(0, usize::saturating_add);
        if bytes <= MAX_GROUP_BYTES
            && (!self.volatile.holders.is_empty() || self.has_room_for(bytes))
        {
            return Ok(());
        }
        Err(GroupError::new(
            ErrorCode::GroupMaxSizeReached,
            "The streams group has no memory for the tasks of its topology.",
        ))
    }

    /// Stores changed metadata, and raises the group epoch if an input of the assignor has changed.
    fn update_epoch(&mut self, id: &str, changed: Option<Member>, configured: &ConfiguredTopology) {
        let topology = self
            .durable
            .extra
            .as_ref()
            .filter(|_| configured.problem.is_none());
        let standby_replicas = KeyValue {
            key: STANDBY_REPLICAS.to_owned(),
            value: self.config.standby_replicas.to_string(),
        };
        let inputs = GroupEpoch {
            epoch: self.epoch(),
            metadata_hash: configured.metadata_hash,
            validated_topology_epoch: topology.map_or(NOT_VALIDATED, |topology| topology.epoch),
            assignment_configs: Some(vec![standby_replicas]),
        };
        let bumps = changed.is_some() || self.durable.epoch.as_ref() != Some(&inputs);
        if changed.is_some() {
            self.write(Record::Member(id.to_owned(), changed));
            self.endpoint_changed(id);
        }
        if bumps {
            self.bump_epoch(inputs);
        }
    }

    /// Returns the status if the target assignment has to wait.
    fn update_target(&mut self, configured: &ConfiguredTopology, now: Now) -> Option<Status> {
        let delayed = |reason: &str| {
            Some(Status::new(
                StatusCode::AssignmentDelayed,
                format!("Assignment delayed due to the configured {reason}."),
            ))
        };
        if self
            .volatile
            .delayed_until
            .is_some_and(|until| now.monotonic < until)
        {
            return delayed("initial rebalance delay");
        } else if self.target_epoch() == self.epoch() {
            return None;
        } else if self.is_target_recent(self.config.assignment_interval_ms, now) {
            return delayed("assignment interval");
        }
        let members = self.durable.members.iter().map(|(id, member)| {
            let target = self.durable.targets.get(id);
            let current =
                target.map(|target| tasks_of(&target.active_tasks, &target.standby_tasks));
            Assignee {
                process_id: &member.process_id,
                current: current.unwrap_or_default(),
            }
        });
        let standby_replicas = self.config.standby_replicas.max(0) as usize;
        let targets = assignor::assign(
            &members.collect::<Vec<_>>(),
            &configured.subtopologies,
            standby_replicas,
        );
        self.write_targets(
            targets.iter().map(assignment_of).collect(),
            self.epoch(),
            now,
        );
        None
    }

    fn stale_topology(&self, id: &str) -> Option<Status> {
        let (own, group) = (
            self.durable.members.get(id)?.topology_epoch,
            self.durable.extra.as_ref()?.epoch,
        );
        let detail = || {
            format!(
                "The member's topology epoch {own} is behind the group's topology epoch {group}."
            )
        };
        (own < group).then(|| Status::new(StatusCode::StaleTopology, detail()))
    }

    fn note_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application {
            self.volatile
                .shutdown_by
                .get_or_insert_with(|| request.member_id.clone());
        }
    }
}

fn check_tasks(configured: &ConfiguredTopology, owned: Option<&Tasks>) -> Result<(), GroupError> {
    for (_, task) in owned
        .filter(|_| configured.problem.is_none())
        .into_iter()
        .flatten()
    {
        let (id, partition) = (&task.subtopology, task.partition);
        let problem = match configured
            .subtopologies
            .get(&**id)
            .map(|subtopology| subtopology.tasks)
        {
            Some(tasks) if (0..tasks).contains(&partition) => continue,
            Some(tasks) => format!(
                "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {tasks}"
            ),
            None => format!("Subtopology {id} does not exist in the topology."),
        };
        return Err(GroupError::invalid_request(problem));
    }
    Ok(())
}
