//! The groups of a cluster: `kafka-consumer-groups --list`, and the groups that other actions mean.

use strandline_client::{ClientError, Cluster};

use super::{GROUP_PADDING, LEAST, STATE_COLUMN};
use crate::group_options::Options;
use crate::groups::{Listing, listings};
use crate::table;

/// The consumer groups of every broker.
pub async fn all_groups(cluster: &Cluster) -> Result<Vec<Listing>, ClientError> {
    Ok(listings(cluster)
        .await?
        .into_iter()
        .filter(Listing::is_of_consumers)
        .collect())
}

pub(super) async fn list(cluster: &Cluster, options: &Options) -> Result<(), ClientError> {
    let groups = all_groups(cluster).await?;
    let wanted = |given: &Option<String>, value: &str| {
        given.as_deref().is_none_or(|given| {
            let mut names = given.split(',').map(str::trim).filter(|n| !n.is_empty());
            given.is_empty() || names.any(|name| name.eq_ignore_ascii_case(value))
        })
    };
    let shown: Vec<&Listing> = groups
        .iter()
        .filter(|g| wanted(&options.state, &g.state) && wanted(&options.kind, &g.kind))
        .collect();
    if options.state.is_none() && options.kind.is_none() {
        for listed in shown {
            println!("{}", listed.group);
        }
        return Ok(());
    }
    let width = table::width(LEAST, shown.iter().map(|g| g.group.as_str())) + GROUP_PADDING;
    let mut rows = vec![("GROUP", "TYPE", "STATE")];
    rows.extend(
        shown
            .iter()
            .map(|g| (g.group.as_str(), g.kind.as_str(), g.state.as_str())),
    );
    for (group, kind, state) in rows {
        let mut line = format!("{group:<width$}");
        if options.kind.is_some() {
            line.push_str(&format!(" {kind:<STATE_COLUMN$}"));
        }
        if options.state.is_some() {
            line.push_str(&format!(" {state:<STATE_COLUMN$}"));
        }
        println!("{line}");
    }
    Ok(())
}

pub async fn group_names(cluster: &Cluster, options: &Options) -> Result<Vec<String>, ClientError> {
    if options.all_groups {
        let groups = all_groups(cluster).await?;
        return Ok(groups.into_iter().map(|g| g.group).collect());
    }
    Ok(options.group.clone())
}
