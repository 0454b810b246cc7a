//! Share groups, share partitions and the share coordinator through their public commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use strandline_types::{MonotonicMs, Now, Offset, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::share::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use strandline_wire::share_state::{InitializeState, StateBatch, WriteState};

use super::*;
use crate::consumer::Partitions;
use crate::modern::tests::simulation::{Member, Random, World, seeds, simulate};
use crate::modern::tests::*;
use crate::*;

mod delivery;
mod delivery_simulation;
mod formats;
mod membership;
mod membership_simulation;
mod stored_state;

const CONFIG: DeliveryConfig = DeliveryConfig {
    lock_duration_ms: 1000,
    delivery_limit: 5,
    max_locks: 20,
    allows_renewal: true,
};

fn memory() -> Arc<GroupMemory> {
    Arc::new(GroupMemory::new(1 << 30))
}

fn key() -> ShareKey {
    ShareKey {
        group: "g".into(),
        partition: TopicIdPartition {
            topic_id: topic(1),
            partition: 0,
        },
    }
}

fn initialize(state_epoch: i32, start_offset: Offset) -> StateCommand {
    StateCommand::Initialize(InitializeState {
        state_epoch,
        start_offset,
        ..InitializeState::default()
    })
}

fn state_batch(offsets: Range<Offset>, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        delivery_state,
        delivery_count,
    }
}

fn replayed(log: &Log) -> ShareCoordinator {
    let mut coordinator = ShareCoordinator::new(memory());
    log.iter()
        .for_each(|(key, value)| coordinator.load(key, value.as_ref()).unwrap());
    coordinator
}

fn heartbeat(member: &str, member_epoch: i32, topics: Option<&[&str]>) -> ShareHeartbeatRequest {
    ShareHeartbeatRequest {
        group: "g".into(),
        member_id: member.into(),
        member_epoch,
        topics: topics.map(|topics| topics.iter().map(|&topic| topic.to_owned()).collect()),
        ..ShareHeartbeatRequest::default()
    }
}
