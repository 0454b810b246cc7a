//! A group as its coordinator describes it.

use kafka_protocol::messages as m;
use kafka_protocol::messages::consumer_group_describe_response::Assignment;
use strandline_client::{ClientError, Cluster, check, decode_assignment};
use strandline_wire::{ErrorCode, text};

/// A classic group, or a consumer group of KIP-848.
pub(super) struct DescribedGroup {
    pub state: String,
    pub assignor: String,
    /// The epochs of a consumer group and of its target assignment.
    pub epochs: Option<(i32, i32)>,
    pub members: Vec<DescribedMember>,
}

pub(super) struct DescribedMember {
    pub member_id: String,
    pub client_id: String,
    pub client_host: String,
    pub assignment: Vec<(String, i32)>,
    /// The epoch and the target of a member of a consumer group.
    pub target: Option<(i32, Vec<(String, i32)>)>,
    pub is_classic: bool,
}

pub(super) async fn describe_group(
    cluster: &Cluster,
    group: &str,
) -> Result<DescribedGroup, ClientError> {
    let classic = describe_classic(cluster, group).await;
    let is_unknown = match &classic {
        Ok(described) => described.state == "Dead",
        Err(error) => error.code() == Some(ErrorCode::GroupIdNotFound),
    };
    if is_unknown && let Some(described) = describe_consumer(cluster, group).await? {
        return Ok(described);
    }
    classic
}

async fn describe_classic(cluster: &Cluster, group: &str) -> Result<DescribedGroup, ClientError> {
    let request = m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId(text(group))]);
    let code =
        |answer: &m::DescribeGroupsResponse| answer.groups.first().map_or(0, |g| g.error_code);
    let answer = cluster.call_coordinator(group, &request, code).await?;
    let found = answer.groups.into_iter().next().unwrap_or_default();
    if found.error_code == ErrorCode::GroupIdNotFound.code() {
        return Err(not_found(group));
    }
    check(group, found.error_code, None)?;
    let members = found.members.iter().map(|member| DescribedMember {
        member_id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        assignment: decode_assignment(&member.member_assignment).unwrap_or_default(),
        target: None,
        is_classic: true,
    });
    Ok(DescribedGroup {
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        epochs: None,
        members: members.collect(),
    })
}

/// `None` if there is no such group, or the broker has no consumer groups.
async fn describe_consumer(
    cluster: &Cluster,
    group: &str,
) -> Result<Option<DescribedGroup>, ClientError> {
    let request =
        m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![m::GroupId(text(group))]);
    let code = |response: &m::ConsumerGroupDescribeResponse| {
        response.groups.first().map_or(0, |g| g.error_code)
    };
    let response = match cluster.call_coordinator(group, &request, code).await {
        Err(ClientError::UnsupportedApi { .. }) => return Ok(None),
        other => other?,
    };
    let found = response.groups.into_iter().next().unwrap_or_default();
    if let Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) =
        ErrorCode::from_code(found.error_code)
    {
        return Ok(None);
    }
    check(group, found.error_code, found.error_message.as_ref())?;
    let partitions = |assignment: &Assignment| {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|t| t.partitions.iter().map(|p| (t.topic_name.to_string(), *p)))
            .collect()
    };
    let members = found.members.iter().map(|member| DescribedMember {
        member_id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        assignment: partitions(&member.assignment),
        target: Some((member.member_epoch, partitions(&member.target_assignment))),
        is_classic: member.member_type == 0,
    });
    Ok(Some(DescribedGroup {
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        members: members.collect(),
    }))
}

/// The state of a group that has members: only its members may change its offsets.
pub async fn state_with_members(
    cluster: &Cluster,
    group: &str,
) -> Result<Option<String>, ClientError> {
    match describe_group(cluster, group).await {
        Ok(described) => {
            let state = described.state;
            Ok((!matches!(state.as_str(), "Empty" | "Dead")).then_some(state))
        }
        // An unknown group begins with the offsets that it is given.
        Err(error) if error.code().is_some() => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn not_found(group: &str) -> ClientError {
    ClientError::Broker {
        what: group.to_owned(),
        code: ErrorCode::GroupIdNotFound,
        message: Some(format!("Group {group} not found.")),
    }
}
