//! Streams groups through the coordinator's public commands.

use std::collections::{BTreeMap, BTreeSet};

use strandline_types::Now;
use strandline_wire::ErrorCode;
use strandline_wire::streams::*;

use super::tasks::{Role, Task, Tasks, assignment_of, tasks_of};
use super::*;
use crate::modern::tests::*;
use crate::*;

mod assignor;
mod formats;
mod heartbeats;
mod simulation;

fn internal(name: &str) -> TopicInfo {
    TopicInfo {
        name: name.into(),
        ..TopicInfo::default()
    }
}

/// Subtopology `0` repartitions `t`; subtopology `1` has a store.
fn topology() -> Topology {
    let subtopologies = vec![
        Subtopology {
            id: "0".into(),
            source_topics: vec!["t".into()],
            repartition_sink_topics: vec!["r".into()],
            ..Subtopology::default()
        },
        Subtopology {
            id: "1".into(),
            repartition_source_topics: vec![internal("r")],
            state_changelog_topics: vec![internal("c")],
            ..Subtopology::default()
        },
    ];
    Topology {
        epoch: 0,
        subtopologies,
    }
}

fn beat(member: &str, member_epoch: i32, owned: Option<&Tasks>) -> StreamsHeartbeatRequest {
    let owned = owned.map(assignment_of);
    let message = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        active_tasks: owned.clone().map(|owned| owned.active_tasks),
        standby_tasks: owned.clone().map(|owned| owned.standby_tasks),
        warmup_tasks: owned.map(|owned| owned.warmup_tasks),
        ..StreamsGroupHeartbeatRequest::default()
    };
    StreamsHeartbeatRequest {
        message,
        ..StreamsHeartbeatRequest::default()
    }
}

fn join_request(member: &str, process: &str) -> StreamsHeartbeatRequest {
    let mut request = beat(member, 0, Some(&Tasks::new()));
    request.message.process_id = Some(process.into());
    request.message.topology = Some(topology());
    request.message.rebalance_timeout_ms = 3_600_000;
    request
}

fn assigned(response: &StreamsGroupHeartbeatResponse) -> Option<Tasks> {
    Some(tasks_of(
        response.active_tasks.as_ref()?,
        response.standby_tasks.as_ref()?,
    ))
}

fn create_topics(h: &mut Harness, topics: &[TopicInfo]) {
    for info in topics {
        h.change(|cluster| {
            let id = topic(100 + cluster.version as u128);
            cluster
                .topics
                .entry(info.name.clone())
                .or_insert((id, info.partitions));
        });
    }
}
