//! Requests about share groups. The handlers check the topics of fetches, acknowledgements and descriptions.

use kafka_protocol::messages as m;
use strandline_types::acl::AclOperation::{ClusterAction, Describe, Read};
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupOffsets,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    TopicData,
};
use strandline_wire::share_state::{self as state, StateRequest, StateResponse};

use super::{CLUSTER, GROUP, Guarded, Rights, Verdict, each_part, heartbeat_error};
use crate::operations;
use crate::share::ShareFetchReply;

impl Guarded for m::ShareGroupHeartbeatRequest {
    type Response = m::ShareGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let topics = self.subscribed_topic_names.iter().flatten();
        let error = heartbeat_error(rights, &self.group_id, topics.map(|name| name.as_str()));
        Verdict::unless(error, |code| {
            Self::Response::default().with_error_code(code)
        })
    }
}

each_part! {
    m::ShareGroupDescribeRequest[group_ids] => m::ShareGroupDescribeResponse[groups]:
        |rights, group| rights.group(Describe, group),
        |group| {
            m::share_group_describe_response::DescribedGroup::default()
                .with_group_id(group)
                .with_error_code(GROUP)
                .with_authorized_operations(operations::NOT_ASKED)
        };
    DescribeShareGroupOffsetsRequest[groups] => DescribeShareGroupOffsetsResponse[groups]:
        |rights, group| rights.group(Describe, &group.group_id),
        |group| GroupOffsets {
            group_id: group.group_id,
            error_code: GROUP,
            ..GroupOffsets::default()
        };
}

macro_rules! of_members {
    ($($request:ident => $response:ident as $reply:ident;)*) => {$(
        impl Guarded for $request {
            type Response = $reply;

            fn guard(&mut self, rights: &Rights) -> Verdict<$reply> {
                let is_allowed = self.group_id.as_ref().is_none_or(|group| rights.group(Read, group));
                Verdict::of(is_allowed, || $response { error_code: GROUP, ..$response::default() }.into())
            }
        }
    )*};
}

of_members! {
    ShareFetchRequest => ShareFetchResponse as ShareFetchReply;
    ShareAcknowledgeRequest => ShareAcknowledgeResponse as ShareAcknowledgeResponse;
}

macro_rules! of_brokers {
    ($($entry:ident => $result:ident;)*) => {$(
        impl Guarded for StateRequest<state::$entry> {
            type Response = StateResponse<state::$result>;

            fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
                let refused = |entry: &state::$entry| state::$result {
                    partition: entry.partition,
                    error_code: CLUSTER,
                    ..state::$result::default()
                };
                let results = self.topics.iter().map(|topic| TopicData {
                    topic_id: topic.topic_id,
                    partitions: topic.partitions.iter().map(refused).collect(),
                });
                Verdict::of(rights.cluster(ClusterAction), || StateResponse { results: results.collect() })
            }
        }
    )*};
}

of_brokers! {
    InitializeState => InitializeResult;
    LeaderReadState => ReadResult;
    WriteState => WriteResult;
    DeleteState => DeleteResult;
    ReadSummary => SummaryResult;
}
