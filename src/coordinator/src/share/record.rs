//! The values of a share group's records in `__consumer_offsets`.

use strandline_wire::flexible;
use strandline_wire::share::TopicData;
use uuid::Uuid;

use crate::consumer::Partitions;
use crate::modern::Schema;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Share;

impl Schema for Share {
    const KEYS: [i16; 6] = [11, 10, 12, 13, 14, 15];
    type Epoch = GroupEpoch;
    type Member = Member;
    type Target = Target;
    type Current = Current;
    type Extra = StatePartitions;
}

flexible! {
    #[derive(serde::Serialize)]
    pub struct GroupEpoch {
        epoch: i32,
        metadata_hash: i64,
    }

    #[derive(serde::Serialize)]
    pub struct Member {
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        /// Sorted.
        topics: Vec<String>,
    }

    #[derive(serde::Serialize)]
    pub struct Target {
        topics: Vec<TopicData<i32>>,
    }

    #[derive(serde::Serialize)]
    pub struct Current {
        epoch: i32,
        previous_epoch: i32 = -1,
        /// Always 0, stable: a share member revokes nothing.
        state: i8,
        topics: Vec<TopicData<i32>>,
    }

    /// The partitions for which share coordinators have, or may have, state of the group.
    #[derive(serde::Serialize)]
    pub struct StatePartitions {
        initializing: Vec<NamedPartitions>,
        initialized: Vec<NamedPartitions>,
        deleting: Vec<NamedTopic>,
        @tag 10000 awaited: Vec<String> = Vec::<String>::new(),
    }

    #[derive(serde::Serialize)]
    pub struct NamedPartitions {
        topic_id: Uuid,
        name: String,
        partitions: Vec<i32>,
    }

    #[derive(serde::Serialize)]
    pub struct NamedTopic {
        topic_id: Uuid,
        name: String,
    }
}

pub(super) fn partitions_of(topics: &[TopicData<i32>]) -> Partitions {
    let each = TopicData::flatten(topics.to_vec(), |index| *index);
    each.map(|(partition, _)| partition).collect()
}

pub(super) fn topics_of(partitions: &Partitions) -> Vec<TopicData<i32>> {
    TopicData::group(
        partitions
            .iter()
            .map(|each| (each.topic_id, each.partition)),
    )
}
