//! Requests about streams groups. The handlers check the creation of internal topics, and the topics
//! of a description.

use strandline_types::acl::AclOperation::Describe;
use strandline_wire::streams::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};

use super::{GROUP, Guarded, Rights, Verdict, each_part, heartbeat_error};

impl Guarded for StreamsGroupHeartbeatRequest {
    type Response = StreamsGroupHeartbeatResponse;

    fn guard(&mut self, rights: &Rights) -> Verdict<Self::Response> {
        let topics = self.topology.iter().flat_map(Topology::topics);
        let error = heartbeat_error(rights, &self.group_id, topics.map(String::as_str));
        Verdict::unless(error, |error_code| Self::Response {
            error_code,
            ..Self::Response::default()
        })
    }
}

each_part! {
    StreamsGroupDescribeRequest[group_ids] => StreamsGroupDescribeResponse[groups]:
        |rights, group| rights.group(Describe, group),
        |group_id| DescribedGroup { group_id, error_code: GROUP, ..DescribedGroup::default() };
}
