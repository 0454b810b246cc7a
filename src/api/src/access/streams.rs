//! Requests about streams groups. The handlers check the creation of internal topics, and the topics
//! of a description.

use strandline_types::acl::AclOperation::{Describe, Read};
use strandline_wire::streams::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};

use super::{GROUP, Guarded, Rights, TOPIC, Verdict, take_refused};

impl Guarded for StreamsGroupHeartbeatRequest {
    type Response = StreamsGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let mut topics = self.topology.iter().flat_map(Topology::topics);
        let error_code = if !rights.group(Read, &self.group_id) {
            GROUP
        } else if !topics.all(|topic| rights.topic(Describe, topic)) {
            TOPIC
        } else {
            return Verdict::Granted;
        };
        Verdict::of(false, || Self::Response {
            error_code,
            ..Self::Response::default()
        })
    }
}

impl Guarded for StreamsGroupDescribeRequest {
    type Response = StreamsGroupDescribeResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let refused = take_refused(&mut self.group_ids, |group| rights.group(Describe, group));
        Verdict::without(refused, |response: &mut Self::Response, refused| {
            let refused = refused.into_iter();
            response
                .groups
                .extend(refused.map(|group_id| DescribedGroup {
                    group_id,
                    error_code: GROUP,
                    ..DescribedGroup::default()
                }));
        })
    }
}
