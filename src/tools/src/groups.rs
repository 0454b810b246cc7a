//! `kafka-groups`, and the listings and deletions that the tools of share and streams groups have in common.

use std::collections::BTreeMap;
use std::ffi::OsString;

use kafka_protocol::messages as m;
use strandline_client::{ClientError, Cluster, check};
use strandline_wire::text;

use crate::command::{Connect, Failure, Outcome, exactly_one, parse};
use crate::table;

/// Columns of the tools of share and streams groups are at least this wide.
pub const LEAST: usize = 15;

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// List the groups.
    #[arg(long)]
    list: bool,
    /// Only groups of this type.
    #[arg(long, value_parser = ["classic", "consumer", "share", "streams"], ignore_case = true)]
    group_type: Option<String>,
    /// Only groups with this protocol type.
    #[arg(long)]
    protocol: Option<String>,
    /// Only consumer groups, of the classic protocol or the consumer protocol.
    #[arg(long, conflicts_with_all = ["group_type", "protocol", "share", "streams"])]
    consumer: bool,
    /// Only share groups.
    #[arg(long, conflicts_with_all = ["group_type", "protocol", "streams"])]
    share: bool,
    /// Only streams groups.
    #[arg(long, conflicts_with_all = ["group_type", "protocol"])]
    streams: bool,
}

pub struct Listing {
    pub group: String,
    pub state: String,
    /// `Classic`, `Consumer`, `Share` or `Streams`
    pub kind: String,
    pub protocol: String,
}

/// Fails unless each of the words between the commas is `valid`, in either case.
pub fn check_list(noun: &str, given: Option<&str>, valid: &[&str]) -> Outcome {
    let given = given.unwrap_or_default();
    let mut words = given
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty());
    if words.all(|word| valid.iter().any(|each| each.eq_ignore_ascii_case(word))) {
        return Ok(());
    }
    Err(Failure::stderr(format!(
        "Invalid {noun} list '{given}'. Valid {noun}s are: {}",
        valid.join(", ")
    )))
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    exactly_one(
        &[options.list],
        "Command must include exactly one action: --list.",
    )?;
    check_list(
        "type",
        options.group_type.as_deref(),
        &["Classic", "Consumer", "Share", "Streams"],
    )?;
    let mut groups = listings(&*options.connect.cluster("adminclient-1")?).await?;
    groups.retain(|each| {
        options
            .group_type
            .as_ref()
            .is_none_or(|kind| kind.eq_ignore_ascii_case(&each.kind))
            && options
                .protocol
                .as_ref()
                .is_none_or(|protocol| *protocol == each.protocol)
            && (!options.consumer || each.is_of_consumers())
            && (!options.share || each.kind == "Share")
            && (!options.streams || each.kind == "Streams")
    });
    let width = table::width(
        20,
        groups
            .iter()
            .flat_map(|each| [&*each.group, &each.protocol]),
    );
    println!(
        "{}",
        table::line(&["GROUP", "TYPE", "PROTOCOL"], &[width; 3])
    );
    for each in groups {
        println!(
            "{} ",
            table::line(&[&each.group, &each.kind, &each.protocol], &[width; 3])
        );
    }
    Ok(())
}

impl Listing {
    pub fn is_of_consumers(&self) -> bool {
        self.protocol.is_empty() || self.protocol == "consumer"
    }
}

/// The groups of every broker, by id.
pub async fn listings(cluster: &Cluster) -> Result<Vec<Listing>, ClientError> {
    cluster.metadata(Some(&[])).await?;
    let mut found = BTreeMap::new();
    for id in cluster.nodes().into_keys() {
        let attempt = || async {
            let response = cluster
                .call_broker(id, &m::ListGroupsRequest::default())
                .await?;
            check("groups", response.error_code, None).map(|()| response.groups)
        };
        for group in cluster.retrying(attempt).await? {
            let mut letters = group.group_type.chars();
            let listing = Listing {
                group: group.group_id.to_string(),
                state: group.group_state.to_string(),
                kind: letters.next().map_or("Classic".into(), |first| {
                    first.to_uppercase().chain(letters).collect()
                }),
                protocol: group.protocol_type.to_string(),
            };
            found.insert(listing.group.clone(), listing);
        }
    }
    Ok(found.into_values().collect())
}

/// Share groups or streams groups.
#[derive(Clone, Copy)]
pub struct Family {
    /// As in a [`Listing`].
    pub kind: &'static str,
    pub states: &'static [&'static str],
}

impl Family {
    pub async fn listings(self, cluster: &Cluster) -> Result<Vec<Listing>, ClientError> {
        Ok(listings(cluster)
            .await?
            .into_iter()
            .filter(|each| each.kind == self.kind)
            .collect())
    }

    /// The groups of `--group`, or all if none is given.
    pub async fn named(
        self,
        cluster: &Cluster,
        given: &[String],
    ) -> Result<Vec<String>, ClientError> {
        if !given.is_empty() {
            return Ok(given.to_vec());
        }
        Ok(self
            .listings(cluster)
            .await?
            .into_iter()
            .map(|each| each.group)
            .collect())
    }

    /// `--list`, with or without `--state`.
    pub async fn list(self, cluster: &Cluster, states: Option<&str>) -> Outcome {
        let wanted: Vec<_> = states
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|state| !state.is_empty())
            .collect();
        let is_among =
            |state: &str, all: &[&str]| all.iter().any(|each| each.eq_ignore_ascii_case(state));
        check_list("state", states, self.states)?;
        let mut groups = self.listings(cluster).await?;
        groups.retain(|each| wanted.is_empty() || is_among(&each.state, &wanted));
        if states.is_none() {
            groups.iter().for_each(|each| println!("{}", each.group));
        } else {
            let rows = groups.into_iter().map(|each| vec![each.group, each.state]);
            println!(
                "{}",
                table::fitted(&[("GROUP", LEAST), ("STATE", 0)], &rows.collect::<Vec<_>>())
            );
        }
        Ok(())
    }

    /// `--delete`. Returns the groups that are deleted.
    pub async fn delete(
        self,
        cluster: &Cluster,
        groups: &[String],
    ) -> Result<Vec<String>, ClientError> {
        let (known, noun) = (self.listings(cluster).await?, self.kind.to_lowercase());
        let (mut deleted, mut failures) = (Vec::new(), Vec::new());
        for group in groups {
            let failure = match known.iter().find(|each| each.group == *group) {
                None => format!(
                    "java.lang.IllegalArgumentException: Group '{group}' is not a {noun} group."
                ),
                Some(each) if each.state != "Empty" => {
                    format!(
                        "org.apache.kafka.common.errors.GroupNotEmptyException: {} group '{group}' is not EMPTY.",
                        self.kind
                    )
                }
                Some(_) => {
                    let Err(error) = delete_group(cluster, group).await else {
                        deleted.push(group.clone());
                        continue;
                    };
                    error.java()
                }
            };
            failures.push(format!(
                "* Group '{group}' could not be deleted due to: {failure}"
            ));
        }
        if failures.is_empty() {
            println!(
                "Deletion of requested {noun} groups ({}) was successful.",
                quoted(&deleted)
            );
        } else {
            println!(
                "\nError: Deletion of some {noun} groups failed:\n{}",
                failures.join("\n")
            );
            if !deleted.is_empty() {
                println!(
                    "\nThese {noun} groups were deleted successfully: {}",
                    quoted(&deleted)
                );
            }
        }
        Ok(deleted)
    }

    /// Kafka's form of a command that has failed.
    pub fn failure(self, error: &ClientError) -> Failure {
        let noun = self.kind.to_lowercase();
        Failure {
            stdout: Some(format!(
                "\nError: Executing {noun} group command failed due to {}",
                error.java()
            )),
            stderr: Some(crate::command::told(error)),
        }
    }
}

pub fn quoted(names: &[String]) -> String {
    names
        .iter()
        .map(|name| format!("'{name}'"))
        .collect::<Vec<_>>()
        .join(", ")
}

pub async fn delete_group(cluster: &Cluster, group: &str) -> Result<(), ClientError> {
    let request =
        m::DeleteGroupsRequest::default().with_groups_names(vec![m::GroupId(text(group))]);
    let code = |response: &m::DeleteGroupsResponse| {
        response
            .results
            .first()
            .map_or(0, |result| result.error_code)
    };
    check(
        group,
        code(&cluster.call_coordinator(group, &request, code).await?),
        None,
    )
}

/// `host:port (id)`. Kafka's tools differ in the gap before the id.
pub async fn coordinator_name(
    cluster: &Cluster,
    group: &str,
    gap: &str,
) -> Result<String, ClientError> {
    let id = cluster.coordinator(group).await?;
    cluster.metadata(Some(&[])).await?;
    let address = cluster
        .nodes()
        .get(&id)
        .map_or_default(strandline_client::Node::address);
    Ok(format!("{address}{gap}({id})"))
}
