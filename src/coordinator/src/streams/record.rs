//! The values of a streams group's records in `__consumer_offsets`.

use strandline_wire::flexible;
use strandline_wire::streams::{Assignment, Endpoint, KeyValue, Topology};

use crate::modern::Schema;

/// The values of [`Current::state`].
pub(super) const STABLE: i8 = 1;
/// The member must revoke tasks before it gets the next epoch.
pub(super) const UNREVOKED: i8 = 2;
/// The member waits for tasks that others still hold.
pub(super) const UNRELEASED: i8 = 3;
/// The validated topology epoch of a group whose topics are not ready.
pub(super) const NOT_VALIDATED: i32 = -1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Streams;

impl Schema for Streams {
    const KEYS: [i16; 6] = [17, 19, 20, 21, 22, 23];
    type Epoch = GroupEpoch;
    type Member = Member;
    type Target = Assignment;
    type Current = Current;
    type Extra = Topology;
}

flexible! {
    #[derive(serde::Serialize)]
    pub struct GroupEpoch {
        epoch: i32 = crate::modern::FIRST_EPOCH,
        metadata_hash: i64,
        @tag 0 validated_topology_epoch: i32 = NOT_VALIDATED,
        @tag 1 assignment_configs: Option<Vec<KeyValue>> = None,
    }

    #[derive(serde::Serialize)]
    pub struct Member {
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        rebalance_timeout_ms: i32 = -1,
        topology_epoch: i32 = -1,
        process_id: String,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
    }

    #[derive(serde::Serialize)]
    pub struct Current {
        epoch: i32,
        previous_epoch: i32 = -1,
        state: i8 = STABLE,
        active: Vec<EpochTasks>,
        standby: Vec<EpochTasks>,
        warmup: Vec<EpochTasks>,
        revoking_active: Vec<EpochTasks>,
        revoking_standby: Vec<EpochTasks>,
        revoking_warmup: Vec<EpochTasks>,
    }

    /// An active task has the member epoch in which the member received it.
    #[derive(serde::Serialize)]
    pub struct EpochTasks {
        subtopology_id: String,
        partitions: Vec<i32>,
        @tag 0 epochs: Option<Vec<i32>> = None,
    }
}
