//! `kafka-share-groups --describe`

use kafka_protocol::messages as m;
use kafka_protocol::messages::share_group_describe_response::{DescribedGroup, Member};
use strandline_client::{ClientError, Cluster, check};
use strandline_wire::{ErrorCode, text};

use super::{Options, start_offsets};
use crate::groups::{LEAST, coordinator_name};
use crate::table;

async fn find(cluster: &Cluster, group: &str) -> Result<DescribedGroup, ClientError> {
    let request =
        m::ShareGroupDescribeRequest::default().with_group_ids(vec![m::GroupId(text(group))]);
    let code = |response: &m::ShareGroupDescribeResponse| {
        response.groups.first().map_or(0, |group| group.error_code)
    };
    let found = cluster
        .call_coordinator(group, &request, code)
        .await?
        .groups
        .pop()
        .unwrap_or_default();
    check(group, found.error_code, found.error_message.as_ref()).map(|()| found)
}

/// The state of a group that has members. A missing group is created by a change of its offsets.
pub async fn state_with_members(
    cluster: &Cluster,
    group: &str,
) -> Result<Option<String>, ClientError> {
    match find(cluster, group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        found => Ok(Some(found?.group_state.to_string()).filter(|state| state != "Empty")),
    }
}

pub(super) async fn describe(
    cluster: &Cluster,
    group: &str,
    options: &Options,
) -> Result<(), ClientError> {
    let found = find(cluster, group).await?;
    let verbose = |header| if options.verbose { header } else { "" };
    let known = |number: i64| {
        if number < 0 {
            "-".to_owned()
        } else {
            number.to_string()
        }
    };
    if (options.members || options.state.is_some()) && found.members.is_empty() {
        eprintln!("\nShare group '{group}' has no active members.");
    }
    let (columns, rows): (&[_], Vec<Vec<String>>) = if options.state.is_some() {
        let row = vec![
            group.to_owned(),
            coordinator_name(cluster, group, "  ").await?,
            found.group_state.to_string(),
            found.group_epoch.to_string(),
            found.assignment_epoch.to_string(),
            found.members.len().to_string(),
        ];
        let epochs = [
            (verbose("GROUP-EPOCH"), 12),
            (verbose("ASSIGNMENT-EPOCH"), 17),
        ];
        (
            &[
                &[("GROUP", LEAST), ("COORDINATOR (ID)", 25), ("STATE", LEAST)],
                &epochs[..],
                &[("#MEMBERS", 0)],
            ]
            .concat(),
            vec![row],
        )
    } else if options.members {
        let ids = [
            ("GROUP", LEAST),
            ("CONSUMER-ID", LEAST),
            ("HOST", LEAST),
            ("CLIENT-ID", LEAST),
        ];
        let rows = found.members.iter().map(|member| member_row(group, member));
        (
            &[
                &ids[..],
                &[
                    ("#PARTITIONS", 12),
                    (verbose("MEMBER-EPOCH"), 13),
                    ("ASSIGNMENT", 0),
                ],
            ]
            .concat(),
            rows.collect(),
        )
    } else {
        let offsets = start_offsets(cluster, group).await?;
        if offsets.is_empty() {
            println!("\nShare group '{group}' has no offset information.");
        }
        let rows = offsets.into_iter().map(|((topic, partition), at)| {
            vec![
                group.to_owned(),
                topic.to_string(),
                partition.to_string(),
                known(at.leader_epoch.into()),
                known(at.start_offset),
                known(at.lag),
            ]
        });
        (
            &[
                ("GROUP", LEAST),
                ("TOPIC", LEAST),
                ("PARTITION", 10),
                (verbose("LEADER-EPOCH"), 13),
                ("START-OFFSET", 13),
                ("LAG", 0),
            ],
            rows.collect(),
        )
    };
    if !rows.is_empty() {
        println!("\n{}", table::fitted(columns, &rows));
    }
    Ok(())
}

fn member_row(group: &str, member: &Member) -> Vec<String> {
    let topics = &member.assignment.topic_partitions;
    let each = topics.iter().map(|topic| {
        let partitions: Vec<_> = topic.partitions.iter().map(i32::to_string).collect();
        format!("{}:{}", topic.topic_name.as_str(), partitions.join(","))
    });
    let mut assignment: Vec<_> = each.collect();
    assignment.sort();
    vec![
        group.to_owned(),
        member.member_id.to_string(),
        member.client_host.to_string(),
        member.client_id.to_string(),
        topics
            .iter()
            .map(|topic| topic.partitions.len())
            .sum::<usize>()
            .to_string(),
        member.member_epoch.to_string(),
        assignment.join(";"),
    ]
}
