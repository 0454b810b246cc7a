//! Consumer groups through the coordinator's public commands.

use std::sync::Arc;

use bytes::Bytes;
use strandline_types::{Now, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::primitive::Writer;

use super::*;
use crate::modern::ModernGroup;
use crate::modern::tests::*;
use crate::*;

mod assignors;
mod conversion;
mod formats;
mod heartbeats;
mod offsets;
mod simulation;

fn join_request(member: &str, topics: &[&str]) -> HeartbeatRequest {
    HeartbeatRequest {
        rebalance_timeout_ms: Some(SESSION_MS),
        topics: Some(topics.iter().map(|&topic| topic.to_owned()).collect()),
        owned: Some(Partitions::new()),
        ..beat(member, 0)
    }
}

fn beat(member: &str, member_epoch: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        group: "g".into(),
        member_id: member.into(),
        member_epoch,
        ..HeartbeatRequest::default()
    }
}

/// A JoinGroup with version 1 of the embedded subscription.
fn classic_join(
    member: &str,
    topics: &[&str],
    owned: &Partitions,
    cluster: &Cluster,
) -> JoinRequest {
    let mut out = Writer::with_capacity(64);
    out.i16(1);
    out.array_length(topics.len(), false);
    topics
        .iter()
        .for_each(|topic| out.string(topic.as_bytes(), false));
    out.i32(-1);
    let assignment = embedded::encode_assignment(owned, &Bytes::new(), cluster);
    let metadata = [&out.split()[..], &assignment[2..assignment.len() - 4]].concat();
    JoinRequest {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: SESSION_MS,
        protocol_type: "consumer".into(),
        protocols: vec![("cooperative".into(), metadata.into())],
        require_known_member_id: false,
        new_member_suffix: "new".into(),
    }
}

fn identity(member: &str, generation: i32) -> MemberIdentity {
    MemberIdentity {
        member_id: member.into(),
        instance_id: None,
        generation,
    }
}

impl Harness {
    /// The last reply that follows from a command.
    fn run(&mut self, command: impl FnOnce(&mut GroupCoordinator, Now) -> Outcome) -> Reply {
        let outcome = command(&mut self.coordinator, self.now);
        match self.commit(outcome).pop() {
            Some((_, Response::Classic(reply))) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, request: &HeartbeatRequest) -> Result<HeartbeatResponse, ErrorCode> {
        request.validate().map_err(|error| error.code)?;
        let outcome = self.coordinator.consumer_heartbeat(0, request, self.now);
        match self.commit(outcome).pop() {
            Some((_, Response::ConsumerHeartbeat(result))) => result.map_err(|error| error.code),
            other => panic!("{other:?}"),
        }
    }

    /// The epoch and the assignment in the response.
    fn told(&mut self, request: &HeartbeatRequest) -> (i32, Option<Partitions>) {
        let response = self.send(request).unwrap();
        (response.member_epoch, response.assignment)
    }

    fn owns(&mut self, member: &str, epoch: i32, owned: Partitions) -> (i32, Option<Partitions>) {
        self.told(&HeartbeatRequest {
            owned: Some(owned),
            ..beat(member, epoch)
        })
    }

    fn members(&self) -> Vec<String> {
        let group = self.coordinator.describe_consumer_group("g").unwrap();
        group
            .members
            .into_iter()
            .map(|member| member.member_id)
            .collect()
    }
}

/// The state that a replay of the log must give.
pub fn state(group: &ConsumerGroup) -> impl std::fmt::Debug + PartialEq + use<> {
    (group.durable.clone(), group.index.clone())
}
