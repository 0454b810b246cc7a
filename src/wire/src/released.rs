//! Names and wrappers that only remain because a release has exported them (ADR 72).

use kafka_protocol::messages as m;

use crate::by_topic_id::encode_cordoned_log_dirs;
use crate::primitive::Writer;

#[deprecated = "shows no directory as cordoned; use `encode_cordoned_log_dirs`"]
pub fn encode_describe_log_dirs(writer: &mut Writer, response: &m::DescribeLogDirsResponse) {
    encode_cordoned_log_dirs(writer, response, |_| false);
}
