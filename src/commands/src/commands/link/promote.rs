//! `strandline link promote`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use strandline_broker::links::{LinkStatus, Objection, PromotionPlan};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{Output, Selection, output};
use crate::commands::{print, with_spinner};

const POLL: Duration = Duration::from_millis(250);
/// The last poll may end this long after the timeout.
const SHORTEST_POLL: Duration = Duration::from_secs(5);
/// A URL ends at 64 KiB.
const MAX_QUERY_BYTES: usize = 60 << 10;
/// Between two checks, while their objections may pass.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const INTERRUPTED: &str = "this command was interrupted";
/// Parts of the errors after which the broker may have executed a request.
const LOST_RESPONSES: [&str; 4] = [
    "no HTTP response",
    "no response within",
    "responded with 503",
    "HTTP status 503",
];

#[derive(clap::Args)]
#[doc(hidden)]
pub struct Promote {
    /// The name of the link.
    name: String,
    /// A mirror that becomes writable; may be repeated.
    #[arg(long, value_delimiter = ',')]
    topic: Vec<String>,
    /// As --topic, for all mirrors whose whole names match.
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    /// A group that moves with the topics, or alone; may be repeated. The group must stop at the source, and its offsets are no longer copied afterwards.
    #[arg(long)]
    group: Vec<String>,
    /// As --group, for all groups that read a mirror and whose whole names match.
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// Go on despite this objection, or despite all of this kind; may be repeated. A failed mirror that is accepted stays behind.
    #[arg(long, value_name = "OBJECTION")]
    accept: Vec<String>,
    /// Show the topics, the groups and the objections, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// After this time the command fails, and the promotion stays pending.
    #[arg(long, default_value = "60s", value_parser = crate::values::duration)]
    timeout: Duration,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PromoteError {
    #[error("nothing is promoted: correct each objection, or accept it, as with --accept '{0}'")]
    Objected(String),
    #[error("nothing is promoted, because the groups could not be checked")]
    Unchecked,
    #[error("link {0} has no mirror that can be promoted")]
    Empty(String),
    #[error(
        "the names do not fit into one request; use the patterns --topics and --groups, and accept whole kinds"
    )]
    TooManyNames,
    #[error("these options need a broker of release 0.1.4 or later")]
    OldBroker,
    #[error("{0}")]
    Cancelled(String),
    #[error("the promotion is still pending, and `strandline link resume {0}` cancels it: {1}")]
    Pending(String, String),
    #[error(
        "the promotion has begun, and may be pending or done; see `strandline link status {0}` before you start any client: {1}"
    )]
    Unknown(String, String),
    #[error(
        "the promotion may have begun; see `strandline link status {0}` before you start any client: {1}"
    )]
    Unconfirmed(String, String),
    #[error("nothing is promoted: {INTERRUPTED}")]
    Interrupted,
    #[error("the mirrors are promoted, but the source has more: see the status above")]
    Incomplete,
    /// Of a request, or of the output.
    #[error("{0}")]
    Other(String),
}

impl From<String> for PromoteError {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

pub(super) async fn run(arguments: Promote) -> Result<(), PromoteError> {
    let Promote {
        name,
        output,
        timeout,
        ..
    } = &arguments;
    let began = Instant::now();
    output.pages.wait_until_available(*timeout).await;
    let json = |names: &Vec<String>| serde_json::Value::from(names.clone()).to_string();
    let lists = [&arguments.topic, &arguments.group, &arguments.accept].map(json);
    let [topics, groups, accept] = lists.each_ref().map(|list| Some(list.as_str()));
    let parameters = [
        ("name", Some(&**name)),
        ("topics", topics),
        ("topic_pattern", arguments.topics.as_deref()),
        ("groups", groups),
        ("group_pattern", arguments.groups.as_deref()),
        ("accept", accept),
        ("dry_run", arguments.dry_run.then_some("true")),
    ];
    let values = parameters.iter().filter_map(|(_, value)| *value);
    let encoded = values.flat_map(str::bytes).map(|byte| {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            1
        } else {
            3
        }
    });
    if encoded.sum::<usize>() > MAX_QUERY_BYTES {
        return Err(PromoteError::TooManyNames);
    }
    let mut interrupts = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
    let plan = loop {
        let checking = arguments.begin(&parameters);
        let plan = match interruptible(&mut interrupts, "checking the source", checking).await {
            None if arguments.dry_run => return Err(PromoteError::Interrupted),
            None => return Err(PromoteError::Unconfirmed(name.clone(), INTERRUPTED.into())),
            Some(plan) => plan.map_err(|error| arguments.with_lost_response(error))?,
        };
        let may_pass =
            !plan.objections.is_empty() && plan.objections.iter().all(Objection::may_pass);
        if !may_pass || arguments.dry_run || began.elapsed() >= *timeout {
            break plan;
        }
        let pause = tokio::time::sleep(CHECK_INTERVAL);
        let waited = interruptible(&mut interrupts, "waiting for groups at the source", pause);
        waited.await.ok_or(PromoteError::Interrupted)?;
    };
    for warning in &plan.warnings {
        eprintln!("warning: {}", output::escaped(warning));
    }
    if arguments.dry_run || !plan.objections.is_empty() {
        print(&plan, output.json, output::promotion)?;
        return match plan.objections.iter().find(|one| one.kind() != "unchecked") {
            Some(one) => Err(PromoteError::Objected(output::escaped(&one.name))),
            None if plan.objections.is_empty() => Ok(()),
            None => Err(PromoteError::Unchecked),
        };
    } else if plan.topics.is_empty() && plan.groups.is_empty() {
        return Err(PromoteError::Empty(name.clone()));
    }
    let ending = async {
        loop {
            let limit = timeout.saturating_sub(began.elapsed()).max(SHORTEST_POLL);
            let status = tokio::time::timeout(limit, output.status(Some(name))).await;
            let status = status.unwrap_or_else(|_| Err("no status has arrived in time".into()));
            let reasons = match status.map(|links| (stage(&links, &plan), links)) {
                Ok((Stage::Done, links)) => return Ok(links),
                Ok((Stage::Cancelled(reason), _)) => return Err(PromoteError::Cancelled(reason)),
                Ok((Stage::Pending(reasons), _)) => Ok(reasons),
                // The promotion goes on while this broker restarts.
                Err(error) => Err(error),
            };
            if began.elapsed() >= *timeout {
                return Err(match reasons {
                    Ok(reasons) => PromoteError::Pending(name.clone(), reasons),
                    Err(error) => PromoteError::Unknown(name.clone(), error),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let links = interruptible(&mut interrupts, "promoting", ending).await;
    let links = links.ok_or_else(|| PromoteError::Unknown(name.clone(), INTERRUPTED.into()))??;
    // The states of the groups may be from the pass that has ended the promotion.
    let newer = interruptible(&mut interrupts, "promoted", output.status(Some(name))).await;
    let links = newer.and_then(Result::ok).unwrap_or(links);
    print(&links, output.json, |links| output::links(links))?;
    let is_part =
        !arguments.topic.is_empty() || arguments.topics.is_some() || !plan.groups.is_empty();
    if is_part || links.iter().all(|link| is_whole(link, &arguments.accept)) {
        Ok(())
    } else {
        Err(PromoteError::Incomplete)
    }
}

/// `None` after Ctrl+C.
async fn interruptible<T>(
    interrupts: &mut Signal,
    message: &'static str,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        done = with_spinner(message, work) => Some(done),
        Some(()) = interrupts.recv() => None,
    }
}

impl Promote {
    /// Runs the check. The promotion begins unless the plan has objections, or this is a dry run.
    async fn begin(
        &self,
        parameters: &[(&str, Option<&str>)],
    ) -> Result<PromotionPlan, PromoteError> {
        let pages = &self.output.pages;
        match pages.call("POST", "/links/promotion", parameters).await {
            Err(error) if error.contains("responded with 404") => self.begin_unchecked().await,
            plan => Ok(plan?),
        }
    }

    /// Adds a warning to an error of [`Self::begin`] that leaves the outcome open.
    fn with_lost_response(&self, error: PromoteError) -> PromoteError {
        match error {
            PromoteError::Other(text)
                if !self.dry_run && LOST_RESPONSES.iter().any(|part| text.contains(part)) =>
            {
                PromoteError::Unconfirmed(self.name.clone(), text)
            }
            error => error,
        }
    }

    /// On a broker of release 0.1.3, which has no check, and promotes one topic or all.
    async fn begin_unchecked(&self) -> Result<PromotionPlan, PromoteError> {
        if self.topic.len() > 1
            || self.topics.is_some()
            || !self.group.is_empty()
            || self.groups.is_some()
            || self.dry_run
        {
            return Err(PromoteError::OldBroker);
        }
        eprintln!("warning: this broker is older than release 0.1.4, so no readiness check runs");
        let only = self.topic.first();
        let selection = Selection {
            name: self.name.clone(),
            topic: only.cloned(),
            output: self.output.clone(),
        };
        let links = selection.act("promote").await?;
        Ok(PromotionPlan {
            topics: selection
                .mirrors(&links)
                .map(|one| one.topic.clone())
                .collect(),
            ..PromotionPlan::default()
        })
    }
}

enum Stage {
    Done,
    Cancelled(String),
    Pending(String),
}

fn stage(links: &[LinkStatus], plan: &PromotionPlan) -> Stage {
    let mirrors = links.iter().flat_map(|link| &link.mirrors);
    let listed: BTreeSet<_> = mirrors.clone().map(|one| &one.topic).collect();
    if let Some(gone) = plan.topics.iter().find(|topic| !listed.contains(topic)) {
        return Stage::Cancelled(format!(
            "{gone} was deleted during its promotion; see `strandline link status` for the rest"
        ));
    }
    let is_switching = |topic| plan.topics.contains(topic) && !plan.writable.contains(topic);
    if let Some(mirror) = mirrors
        .clone()
        .find(|one| one.is_failed_over && is_switching(&one.topic))
    {
        return Stage::Cancelled(format!(
            "{} was failed over during its promotion, and may lack records",
            mirror.topic
        ));
    }
    let pending = mirrors.filter(|one| plan.topics.contains(&one.topic) && one.state != "promoted");
    if let Some(stopped) = pending.clone().find(|mirror| mirror.state != "promoting") {
        // Every other cancellation leaves its reason in the mirror.
        if stopped.state == "active" && stopped.cancellation.is_none() {
            return Stage::Cancelled(format!(
                "{} is no longer being promoted: `link resume` has cancelled the promotion, or the topic was deleted and is being copied again; see `strandline link status`",
                stopped.topic
            ));
        }
        let reason = stopped.cancellation.as_ref().or(stopped.problem.as_ref());
        let reason = reason.map_or("the promotion was cancelled", String::as_str);
        return Stage::Cancelled(format!("{} is {}: {reason}", stopped.topic, stopped.state));
    }
    let has = |of: fn(&LinkStatus) -> &Vec<String>, group| {
        links.iter().any(|link| of(link).contains(group))
    };
    let mut groups = plan
        .groups
        .iter()
        .filter(|group| !has(|link| &link.promoted_groups, group))
        .peekable();
    let is_done = pending.count() == 0 && groups.peek().is_none();
    if let Some(group) = groups.find(|group| !has(|link| &link.promoting_groups, group)) {
        return Stage::Cancelled(format!("the promotion of group {group} was cancelled"));
    } else if is_done {
        return Stage::Done;
    }
    let reasons = links
        .iter()
        .flat_map(|link| link.promotion_obstacle.iter().chain(&link.problems));
    Stage::Pending(reasons.map(String::as_str).collect::<Vec<_>>().join("; "))
}

/// Whether the link has left nothing behind that the operator has not accepted.
fn is_whole(link: &LinkStatus, accepted: &[String]) -> bool {
    let accepted = || link.objections.iter().filter(|one| one.is_among(accepted));
    let mut problems = link.problems.iter();
    let mut left = link.mirrors.iter().filter(|one| one.state != "promoted");
    problems.all(|problem| accepted().any(|one| one.message == *problem))
        && left.all(|mirror| accepted().any(|one| one.name == format!("failed:{}", mirror.topic)))
}
