//! StreamsGroupHeartbeat and StreamsGroupDescribe (KIP-1071).

use crate::flexible;
use crate::flexible::apis;

/// `StatusCode` of a [`Status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

flexible! {
    /// A field that is `None` has not changed since the member's last heartbeat.
    pub struct StreamsGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32 = -1,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<String>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }

    #[derive(serde::Serialize)]
    pub struct Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }

    #[derive(serde::Serialize)]
    pub struct Subtopology {
        id: String,
        source_topics: Vec<String>,
        source_topic_regex: Vec<String>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<String>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }

    /// Positions in the lists of the subtopology.
    #[derive(serde::Serialize)]
    pub struct CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }

    #[derive(serde::Serialize)]
    pub struct TopicInfo {
        name: String,
        /// 0 leaves the number to the coordinator.
        partitions: i32,
        /// 0 is the broker's default.
        replication_factor: i16,
        configs: Vec<KeyValue>,
    }

    #[derive(serde::Serialize)]
    pub struct KeyValue {
        key: String,
        value: String,
    }

    #[derive(serde::Serialize)]
    pub struct Endpoint {
        host: String,
        port: u16,
    }

    pub struct TaskOffset {
        subtopology_id: String,
        partition: i32,
        offset: i64,
    }

    #[derive(serde::Serialize)]
    pub struct TaskIds {
        subtopology_id: String,
        partitions: Vec<i32>,
    }

    pub struct StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        member_id: String,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        acceptable_recovery_lag: i32,
        task_offset_interval_ms: i32,
        status: Option<Vec<Status>> = Some(Vec::new()),
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointPartitions>>,
    }

    pub struct Status {
        code: i8,
        detail: String,
    }

    pub struct EndpointPartitions {
        user_endpoint: Endpoint,
        active_partitions: Vec<TopicPartitions>,
        standby_partitions: Vec<TopicPartitions>,
    }

    pub struct TopicPartitions {
        topic: String,
        partitions: Vec<i32>,
    }

    pub struct StreamsGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
    }

    pub struct StreamsGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }

    pub struct DescribedGroup {
        error_code: i16,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        topology: Option<DescribedTopology>,
        members: Vec<DescribedMember>,
        authorized_operations: i32 = i32::MIN,
    }

    pub struct DescribedTopology {
        epoch: i32,
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    pub struct DescribedSubtopology {
        id: String,
        source_topics: Vec<String>,
        repartition_sink_topics: Vec<String>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_source_topics: Vec<TopicInfo>,
    }

    pub struct DescribedMember {
        member_id: String,
        member_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        topology_epoch: i32,
        process_id: String,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: Assignment,
        target_assignment: Assignment,
        is_classic: bool,
    }

    #[derive(serde::Serialize)]
    pub struct Assignment {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }
}

apis! {
    88, 0..=0: StreamsGroupHeartbeatRequest => StreamsGroupHeartbeatResponse;
    89, 0..=0: StreamsGroupDescribeRequest => StreamsGroupDescribeResponse;
}

impl Status {
    pub fn new(code: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            code: code as i8,
            detail: detail.into(),
        }
    }
}

impl Subtopology {
    /// The topics that the subtopology's tasks consume.
    pub fn input_topics(&self) -> impl Iterator<Item = &String> {
        let repartitioned = self
            .repartition_source_topics
            .iter()
            .map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned)
    }

    pub fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.repartition_source_topics
            .iter()
            .chain(&self.state_changelog_topics)
    }
}

impl Topology {
    /// Every topic that the topology names, some of them twice.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.iter().flat_map(|each| {
            let internal = each.internal_topics().map(|topic| &topic.name);
            each.source_topics
                .iter()
                .chain(&each.repartition_sink_topics)
                .chain(internal)
        })
    }
}

impl DescribedSubtopology {
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        let internal = self
            .repartition_source_topics
            .iter()
            .chain(&self.state_changelog_topics);
        let named = self
            .source_topics
            .iter()
            .chain(&self.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    }
}
