//! Requests about share groups. The handlers check the topics of fetches, acknowledgements and descriptions.

use kafka_protocol::messages as m;
use strandline_types::acl::AclOperation::{ClusterAction, Describe, Read};
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupOffsets,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    TopicData,
};
use strandline_wire::share_state::{self as state, StateRequest, StateResponse};

use super::{CLUSTER, GROUP, Guarded, Rights, TOPIC, Verdict, take_refused};
use crate::operations;
use crate::share::ShareFetchReply;

impl Guarded for m::ShareGroupHeartbeatRequest {
    type Response = m::ShareGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let mut topics = self.subscribed_topic_names.iter().flatten();
        let code = if !rights.group(Read, &self.group_id) {
            GROUP
        } else if !topics.all(|topic| rights.topic(Describe, topic)) {
            TOPIC
        } else {
            return Verdict::Granted;
        };
        Verdict::of(false, || {
            Self::Response::default()
                .with_error_code(code)
                .with_assignment(None)
        })
    }
}

impl Guarded for m::ShareGroupDescribeRequest {
    type Response = m::ShareGroupDescribeResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.group_ids, |group| rights.group(Describe, group));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            response.groups.extend(refused.into_iter().map(|group| {
                m::share_group_describe_response::DescribedGroup::default()
                    .with_group_id(group)
                    .with_error_code(GROUP)
                    .with_authorized_operations(operations::NOT_ASKED)
            }));
        })
    }
}

impl Guarded for DescribeShareGroupOffsetsRequest {
    type Response = DescribeShareGroupOffsetsResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.groups, |group| {
            rights.group(Describe, &group.group_id)
        });
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            let refused = refused.into_iter().map(|group| group.group_id);
            response.groups.extend(refused.map(|group_id| GroupOffsets {
                group_id,
                error_code: GROUP,
                ..GroupOffsets::default()
            }));
        })
    }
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
    ReadState => ReadResult;
    WriteState => WriteResult;
    DeleteState => DeleteResult;
    ReadSummary => SummaryResult;
}
