//! `kafka-streams-groups --describe`

use std::collections::BTreeSet;

use strandline_client::{ClientError, Cluster, Key, check, committed, list_offsets};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::streams::{
    Assignment, DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use strandline_wire::{ErrorCode, text};

use super::Options;
use super::internal_topics::subtopologies;
use crate::consumer_groups::named_partitions;
use crate::groups::{LEAST, coordinator_name};
use crate::table;

pub(super) async fn find(cluster: &Cluster, group: &str) -> Result<DescribedGroup, ClientError> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group.to_owned()],
        include_authorized_operations: false,
    };
    let code = |response: &StreamsGroupDescribeResponse| {
        response.groups.first().map_or(0, |group| group.error_code)
    };
    let found = cluster
        .call_coordinator(group, &request, code)
        .await?
        .groups
        .pop()
        .unwrap_or_default();
    check(
        group,
        found.error_code,
        found.error_message.clone().map(text).as_ref(),
    )
    .map(|()| found)
}

pub(super) async fn find_if_exists(
    cluster: &Cluster,
    group: &str,
) -> Result<Option<DescribedGroup>, ClientError> {
    match find(cluster, group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        found => found.map(Some),
    }
}

/// The state of a group that has members.
pub async fn state_with_members(
    cluster: &Cluster,
    group: &str,
) -> Result<Option<String>, ClientError> {
    let found = find_if_exists(cluster, group).await?;
    Ok(found
        .map(|found| found.group_state)
        .filter(|state| state != "Empty"))
}

pub(super) async fn describe(
    cluster: &Cluster,
    group: &str,
    options: &Options,
) -> Result<(), ClientError> {
    let found = find(cluster, group).await?;
    let verbose = |header| if options.verbose { header } else { "" };
    if found.members.is_empty() {
        eprintln!("\nStreams group '{group}' has no active members.");
    }
    let (columns, rows): (&[_], Vec<Vec<String>>) = if options.state.is_some() {
        let numbers = [
            found.group_epoch,
            found.assignment_epoch,
            found.members.len() as i32,
        ]
        .map(|number| number.to_string());
        let names = [
            group.to_owned(),
            coordinator_name(cluster, group, " ").await?,
            found.group_state,
        ];
        let epochs = [
            (verbose("GROUP-EPOCH"), LEAST),
            (verbose("TARGET-ASSIGNMENT-EPOCH"), 25),
        ];
        (
            &[
                &[("GROUP", LEAST), ("COORDINATOR (ID)", 25), ("STATE", 25)],
                &epochs[..],
                &[("#MEMBERS", 0)],
            ]
            .concat(),
            vec![[names, numbers].concat()],
        )
    } else if options.members {
        let epochs = [
            (verbose("TARGET-ASSIGNMENT-EPOCH"), 25),
            (verbose("TOPOLOGY-EPOCH"), LEAST - 1),
        ];
        let member = [
            ("MEMBER", LEAST),
            (verbose("MEMBER-PROTOCOL"), LEAST),
            (verbose("MEMBER-EPOCH"), LEAST),
        ];
        let rest = [("PROCESS", LEAST), ("CLIENT-ID", LEAST), ("ASSIGNMENTS", 0)];
        (
            &[&[("GROUP", LEAST)], &epochs[..], &member, &rest].concat(),
            member_rows(&found, options),
        )
    } else {
        let offsets = [
            verbose("CURRENT-OFFSET"),
            verbose("LEADER-EPOCH"),
            verbose("LOG-END-OFFSET"),
            "OFFSET-LAG",
        ]
        .map(|header| (header, LEAST));
        (
            &[
                &[("GROUP", LEAST), ("TOPIC", LEAST), ("PARTITION", 10)],
                &offsets[..],
            ]
            .concat(),
            offset_rows(cluster, &found).await?,
        )
    };
    if !rows.is_empty() {
        println!("{}", table::fitted(columns, &rows));
    }
    Ok(())
}

fn member_rows(group: &DescribedGroup, options: &Options) -> Vec<Vec<String>> {
    let rows = group.members.iter().map(|member| {
        let target = options
            .verbose
            .then(|| tasks(&member.target_assignment, "TARGET-"));
        vec![
            group.group_id.clone(),
            group.assignment_epoch.to_string(),
            group
                .topology
                .as_ref()
                .map_or(-1, |topology| topology.epoch)
                .to_string(),
            member.member_id.clone(),
            if member.is_classic {
                "classic"
            } else {
                "streams"
            }
            .to_owned(),
            member.member_epoch.to_string(),
            member.process_id.clone(),
            member.client_id.clone(),
            tasks(&member.assignment, "") + &target.unwrap_or_default(),
        ]
    });
    rows.collect()
}

fn tasks(assignment: &Assignment, prefix: &str) -> String {
    let roles = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    let roles = roles
        .into_iter()
        .filter(|(_, tasks)| !tasks.is_empty())
        .map(|(role, tasks)| {
            let each = tasks.iter().map(|ids| {
                let partitions: Vec<_> = ids.partitions.iter().map(i32::to_string).collect();
                format!("{}:[{}]; ", ids.subtopology_id, partitions.join(","))
            });
            format!("{prefix}{role}: {}", each.collect::<String>())
        });
    roles.collect()
}

/// One row for each partition of the topology's input topics that exist.
async fn offset_rows(
    cluster: &Cluster,
    group: &DescribedGroup,
) -> Result<Vec<Vec<String>>, ClientError> {
    let inputs = subtopologies(group).flat_map(|each| {
        each.source_topics.iter().chain(
            each.repartition_source_topics
                .iter()
                .map(|topic| &topic.name),
        )
    });
    let mut partitions: BTreeSet<Key> = BTreeSet::new();
    for topic in inputs {
        match named_partitions(cluster, std::slice::from_ref(topic)).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            found => partitions.extend(found?),
        }
    }
    let offsets = committed(cluster, &group.group_id, None).await?;
    let (starts, ends) = (
        list_offsets(cluster, &partitions, EARLIEST).await?,
        list_offsets(cluster, &partitions, LATEST).await?,
    );
    let shown = |number: Option<i64>| {
        number
            .filter(|number| *number >= 0)
            .map_or("-".to_owned(), |number| number.to_string())
    };
    let rows = partitions.iter().map(|key| {
        let (current, end) = (offsets.get(key), ends.get(key).map(|(offset, _)| *offset));
        let from = current
            .map(|current| current.offset)
            .or(starts.get(key).map(|(offset, _)| *offset));
        vec![
            group.group_id.clone(),
            key.0.to_string(),
            key.1.to_string(),
            shown(current.map(|current| current.offset)),
            shown(current.map(|current| current.leader_epoch.into())),
            shown(end),
            shown(end.zip(from).map(|(end, from)| (end - from).max(0))),
        ]
    });
    Ok(rows.collect())
}
