//! `strandline link`.

mod output;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use strandline_broker::links::{AccessCopy, LinkPlan, LinkStatus, MirrorStatus, VerifiedTopic};

use super::{print, with_spinner};
use crate::http_get::Pages;

const POLL: Duration = Duration::from_millis(250);

#[derive(clap::Subcommand)]
pub enum LinkCommand {
    /// Mirrors the matching topics of the source in strandline.link.NAME.bootstrap.servers, now and later.
    Create(Create),
    /// The lag of each mirror, and the state of each group's offsets. Exits with 1 if a link has a problem.
    Status {
        /// The default is all links.
        name: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Compares the records of both clusters at both isolation levels. Exits with 1 at a difference.
    Verify(Selection),
    /// Stops the copy. The mirrors stay readable.
    Pause(Selection),
    /// Continues the copy, or cancels a promotion.
    Resume(Selection),
    /// Makes the mirrors writable, once they have all records and committed offsets of a source without producers.
    Promote {
        #[command(flatten)]
        selection: Selection,
        /// After this time the command fails, and the promotion stays pending.
        #[arg(long, default_value = "60s", value_parser = crate::values::duration)]
        timeout: Duration,
    },
    /// Makes the mirrors writable at once, without the records that they lack, and aborts their open transactions.
    Failover {
        #[command(flatten)]
        selection: Selection,
        /// Otherwise the command only shows what would be lost.
        #[arg(long)]
        execute: bool,
    },
    /// Copies the source's ACLs and quotas, and lists the SCRAM users that are missing here.
    Acls {
        /// The name of the link.
        name: String,
        /// Otherwise the command changes nothing.
        #[arg(long)]
        execute: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Deletes a link whose mirrors are all promoted or deleted. Deletes no records.
    Delete {
        /// The name of the link.
        name: String,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(clap::Args)]
pub struct Output {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

#[derive(clap::Args)]
pub struct Selection {
    /// The name of the link.
    name: String,
    /// Only this mirror.
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    output: Output,
}

#[derive(clap::Args)]
pub struct Create {
    /// The name of the link.
    name: String,
    /// A regular expression for whole topic names.
    #[arg(long, value_name = "REGEX")]
    topics: String,
    /// The groups whose committed offsets are copied. The default is all.
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// A topic setting of the mirrors, instead of the source's. With its own retention, a mirror keeps what the source deletes.
    #[arg(long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// The default is default.replication.factor.
    #[arg(long)]
    replication_factor: Option<i16>,
    /// Show the topics, their sizes and missing permissions, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

pub async fn run(command: LinkCommand) -> Result<(), String> {
    match command {
        LinkCommand::Create(arguments) => create(arguments).await,
        LinkCommand::Status { name, output } => {
            let links: Vec<LinkStatus> = output
                .pages
                .call("GET", "/links", &[("name", name.as_deref())])
                .await?;
            print(&links, output.json, |links| output::links(links))?;
            let has_problem = |link: &&LinkStatus| {
                !link.problems.is_empty()
                    || link.mirrors.iter().any(|mirror| mirror.problem.is_some())
            };
            links.iter().find(has_problem).map_or(Ok(()), |link| {
                Err(format!("link {} has a problem", link.name))
            })
        }
        LinkCommand::Verify(selection) => {
            let verifying = selection.post("/links/verify", None);
            let topics: Vec<VerifiedTopic> =
                with_spinner("reading both clusters", verifying).await?;
            print(&topics, selection.output.json, |topics| {
                output::verification(topics);
            })?;
            let faulty = topics.iter().find(|topic| !topic.faults.is_empty());
            faulty.map_or(Ok(()), |topic| {
                Err(format!("{} differs, or was not compared", topic.topic))
            })
        }
        LinkCommand::Pause(selection) => selection.show(&selection.act("pause").await?),
        LinkCommand::Resume(selection) => selection.show(&selection.act("resume").await?),
        LinkCommand::Promote { selection, timeout } => {
            let links = with_spinner("promoting", promote(&selection, timeout)).await?;
            selection.show(&links)?;
            let is_whole = |link: &LinkStatus| {
                link.problems.is_empty()
                    && link.mirrors.iter().all(|mirror| mirror.state == "promoted")
            };
            if selection.topic.is_some() || links.iter().all(is_whole) {
                Ok(())
            } else {
                Err(
                    "the mirrors are promoted, but the source has more: see the status above"
                        .into(),
                )
            }
        }
        LinkCommand::Failover { selection, execute } => {
            let before = selection.status().await?;
            if execute {
                selection.act("failover").await?;
            } else if let Some(topic) = selection
                .topic
                .as_ref()
                .filter(|_| selection.mirrors(&before).next().is_none())
            {
                return Err(format!("{topic} is no mirror of link {}", selection.name));
            }
            print(&before, selection.output.json, |before| {
                output::problems(before);
                output::failover(selection.mirrors(before), execute);
            })
        }
        LinkCommand::Acls {
            name,
            execute,
            output,
        } => {
            let parameters = [
                ("name", Some(&*name)),
                ("execute", execute.then_some("true")),
            ];
            let copy: AccessCopy = output
                .pages
                .call("POST", "/links/acls", &parameters)
                .await?;
            print(&copy, output.json, |copy| output::access(copy, execute))
        }
        LinkCommand::Delete { name, output } => {
            let left: Vec<LinkStatus> = output
                .pages
                .call("DELETE", "/links", &[("name", Some(&name))])
                .await?;
            print(&left, output.json, |_| println!("Deleted link {name}."))
        }
    }
}

async fn create(arguments: Create) -> Result<(), String> {
    let settings = arguments.config.iter().map(|text| {
        let (key, value) = text
            .split_once('=')
            .ok_or(format!("--config {text}: not KEY=VALUE"))?;
        Ok((key.trim(), value.trim()))
    });
    let settings = settings.collect::<Result<BTreeMap<_, _>, String>>()?;
    let settings = serde_json::to_string(&settings).map_err(|error| error.to_string())?;
    let factor = arguments
        .replication_factor
        .map(|factor| factor.to_string());
    let parameters = [
        ("name", Some(&*arguments.name)),
        ("topics", Some(&arguments.topics)),
        ("groups", arguments.groups.as_deref()),
        ("settings", Some(&settings)),
        ("replication_factor", factor.as_deref()),
        ("dry_run", arguments.dry_run.then_some("true")),
    ];
    let plan: LinkPlan = arguments
        .output
        .pages
        .call("POST", "/links", &parameters)
        .await?;
    print(&plan, arguments.output.json, |plan| {
        output::plan(plan);
        if !arguments.dry_run {
            println!(
                "Created link {0}. `strandline link status {0}` shows its progress.",
                arguments.name
            );
        }
    })?;
    let blocked = plan
        .topics
        .iter()
        .find(|topic| arguments.dry_run && topic.problem.is_some());
    blocked.map_or(Ok(()), |topic| {
        Err(format!("{} cannot be copied", topic.topic))
    })
}

async fn promote(selection: &Selection, timeout: Duration) -> Result<Vec<LinkStatus>, String> {
    let began = Instant::now();
    selection.output.pages.wait_until_available(timeout).await;
    let mut links = selection.act("promote").await?;
    let chosen: Vec<_> = selection
        .mirrors(&links)
        .map(|mirror| mirror.topic.clone())
        .collect();
    if chosen.is_empty() {
        return Err(format!("link {} has no mirror", selection.name));
    }
    loop {
        let mirrors = selection
            .mirrors(&links)
            .filter(|mirror| chosen.contains(&mirror.topic));
        let pending: Vec<_> = mirrors
            .filter(|mirror| mirror.state != "promoted")
            .collect();
        if pending.is_empty() {
            return Ok(links);
        } else if let Some(stopped) = pending.iter().find(|mirror| mirror.state != "promoting") {
            let reason = stopped.cancellation.as_ref().or(stopped.problem.as_ref());
            return Err(format!(
                "{} is {}: {}",
                stopped.topic,
                stopped.state,
                reason.map_or("the promotion was cancelled", |r| r)
            ));
        } else if began.elapsed() >= timeout {
            let reasons = links
                .iter()
                .flat_map(|link| link.promotion_obstacle.iter().chain(&link.problems));
            return Err(format!(
                "the promotion is still pending, and `strandline link resume {}` cancels it: {}",
                selection.name,
                reasons.map(String::as_str).collect::<Vec<_>>().join("; ")
            ));
        }
        tokio::time::sleep(POLL).await;
        // The promotion goes on while this broker restarts.
        match selection.status().await {
            Ok(status) => links = status,
            Err(error) if began.elapsed() >= timeout => return Err(error),
            Err(_) => {}
        }
    }
}

impl Selection {
    async fn post<T: DeserializeOwned>(
        &self,
        route: &str,
        action: Option<&str>,
    ) -> Result<T, String> {
        let parameters = [
            ("name", Some(&*self.name)),
            ("topic", self.topic.as_deref()),
            ("action", action),
        ];
        self.output.pages.call("POST", route, &parameters).await
    }

    async fn act(&self, action: &str) -> Result<Vec<LinkStatus>, String> {
        self.post("/links/state", Some(action)).await
    }

    async fn status(&self) -> Result<Vec<LinkStatus>, String> {
        self.output
            .pages
            .call("GET", "/links", &[("name", Some(&self.name))])
            .await
    }

    fn mirrors<'a>(&'a self, links: &'a [LinkStatus]) -> impl Iterator<Item = &'a MirrorStatus> {
        let all = links.iter().flat_map(|link| &link.mirrors);
        all.filter(|mirror| self.topic.as_ref().is_none_or(|only| *only == mirror.topic))
    }

    fn show(&self, links: &[LinkStatus]) -> Result<(), String> {
        print(&links, self.output.json, |links| output::links(links))
    }
}
