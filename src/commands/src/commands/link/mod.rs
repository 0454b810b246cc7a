//! `strandline link`.

mod output;
mod promote;
mod verify;

use std::collections::BTreeMap;

use strandline_broker::links::{AccessCopy, LinkPlan, LinkStatus, MirrorStatus, PartitionRepair};

use super::{print, with_spinner};
use crate::http_get::Pages;

#[derive(clap::Subcommand)]
pub enum LinkCommand {
    /// Mirrors the matching topics of the source in strandline.link.NAME.bootstrap.servers, now and later.
    Create(Create),
    /// The lag of each mirror, the state of each group's offsets, and the objections to a promotion. Exits with 1 if a link has a problem.
    Status {
        /// The default is all links.
        name: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Changes which topics and groups a link takes. A mirror that no longer matches stays one.
    #[doc(hidden)]
    Alter(Alter),
    /// Compares the records of both clusters at both isolation levels. Exits with 1 at a difference, and if a matching topic is not copied.
    Verify(verify::Verify),
    /// Lets the failed partitions of mirrors continue in place. Committed offsets stay.
    #[doc(hidden)]
    Repair {
        #[command(flatten)]
        selection: Selection,
        /// Only this partition.
        #[arg(long, requires = "topic")]
        partition: Option<i32>,
        /// Otherwise the command only shows the faults, and what their repair would lose.
        #[arg(long)]
        execute: bool,
    },
    /// Stops the copy. The mirrors stay readable.
    Pause(Selection),
    /// Continues the copy, or cancels a promotion.
    Resume(Selection),
    /// Switches topics and groups together, or else the whole link, once they have all records and committed offsets of a source without producers.
    Promote(promote::Promote),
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

#[derive(Clone, clap::Args)]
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
    #[command(flatten)]
    patterns: Patterns,
    /// A topic setting of the mirrors, instead of the source's. With its own retention, a mirror keeps what the source deletes.
    #[arg(long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// The default is the source's, as far as this cluster has the brokers, and at least default.replication.factor.
    #[arg(long)]
    replication_factor: Option<i16>,
    /// Show the topics, their sizes, missing permissions and other objections, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(clap::Args)]
struct Patterns {
    /// The topics to leave out although they match.
    #[arg(long, value_name = "REGEX")]
    exclude: Option<String>,
    /// The groups whose committed offsets are copied. A new link takes all.
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// The groups to leave out although they match.
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Option<String>,
}

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)
    .args(["topics", "exclude", "groups", "exclude_groups"])))]
#[doc(hidden)]
pub struct Alter {
    /// The name of the link.
    name: String,
    /// A regular expression for whole topic names. Each option replaces the link's pattern, and an empty exclusion excludes nothing.
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    #[command(flatten)]
    patterns: Patterns,
    /// Show the topics that would match, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

pub async fn run(command: LinkCommand) -> Result<(), String> {
    match command {
        LinkCommand::Create(arguments) => create(arguments).await,
        LinkCommand::Status { name, output } => {
            let links = output.status(name.as_deref()).await?;
            print(&links, output.json, |links| output::links(links))?;
            let has_problem = |link: &&LinkStatus| {
                !link.problems.is_empty()
                    || link.mirrors.iter().any(|mirror| mirror.problem.is_some())
            };
            links.iter().find(has_problem).map_or(Ok(()), |link| {
                Err(format!("link {} has a problem", link.name))
            })
        }
        LinkCommand::Alter(arguments) => {
            let Alter {
                name,
                topics,
                patterns,
                dry_run,
                output,
            } = &arguments;
            let parameters = vec![("name", Some(&**name)), ("topics", topics.as_deref())];
            let done = (!dry_run).then(|| format!("Changed link {name}."));
            output
                .plan("/links/patterns", parameters, patterns, done)
                .await
        }
        LinkCommand::Verify(arguments) => verify::run(arguments).await,
        LinkCommand::Repair {
            selection,
            partition,
            execute,
        } => {
            let partition = partition.map(|number| number.to_string());
            let parameters = [
                ("name", Some(&*selection.name)),
                ("topic", selection.topic.as_deref()),
                ("partition", partition.as_deref()),
                ("execute", execute.then_some("true")),
            ];
            let repairing = selection
                .output
                .pages
                .call("POST", "/links/repair", &parameters);
            let repairs: Vec<PartitionRepair> = with_spinner("checking", repairing).await?;
            print(&repairs, selection.output.json, |all| {
                output::repairs(all, execute);
            })?;
            let left = repairs.iter().find(|one| one.problem.is_some());
            left.map_or(Ok(()), |one| {
                Err(format!("{} cannot be repaired", one.topic))
            })
        }
        LinkCommand::Pause(selection) => selection.show(&selection.act("pause").await?),
        LinkCommand::Resume(selection) => selection.show(&selection.act("resume").await?),
        LinkCommand::Promote(arguments) => promote::run(arguments)
            .await
            .map_err(|error| error.to_string()),
        LinkCommand::Failover { selection, execute } => {
            let before = selection.output.status(Some(&selection.name)).await?;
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
    let Create {
        name,
        patterns,
        output,
        ..
    } = &arguments;
    let parameters = vec![
        ("name", Some(&**name)),
        ("topics", Some(&arguments.topics)),
        ("settings", Some(&settings)),
        ("replication_factor", factor.as_deref()),
    ];
    let done = format!("Created link {name}. `strandline link status {name}` shows its progress.");
    let done = (!arguments.dry_run).then_some(done);
    output.plan("/links", parameters, patterns, done).await
}

impl Output {
    /// Creates or alters a link, and prints `done`. Without that text, it is a dry run.
    async fn plan<'a>(
        &self,
        route: &str,
        mut parameters: Vec<(&'a str, Option<&'a str>)>,
        patterns: &'a Patterns,
        done: Option<String>,
    ) -> Result<(), String> {
        parameters.extend([
            ("exclude", patterns.exclude.as_deref()),
            ("groups", patterns.groups.as_deref()),
            ("exclude_groups", patterns.exclude_groups.as_deref()),
            ("dry_run", done.is_none().then_some("true")),
        ]);
        let plan: LinkPlan = self.pages.call("POST", route, &parameters).await?;
        print(&plan, self.json, |plan| {
            output::plan(plan);
            done.iter().for_each(|done| println!("{done}"));
        })?;
        let mut topics = plan.topics.iter();
        let blocked = topics.find(|topic| done.is_none() && topic.problem.is_some());
        blocked.map_or(Ok(()), |topic| {
            Err(format!("{} cannot be copied", topic.topic))
        })
    }

    async fn status(&self, link: Option<&str>) -> Result<Vec<LinkStatus>, String> {
        self.pages.call("GET", "/links", &[("name", link)]).await
    }
}

impl Selection {
    async fn act(&self, action: &str) -> Result<Vec<LinkStatus>, String> {
        let parameters = [
            ("name", Some(&*self.name)),
            ("topic", self.topic.as_deref()),
            ("action", Some(action)),
        ];
        let pages = &self.output.pages;
        pages.call("POST", "/links/state", &parameters).await
    }

    fn mirrors<'a>(&'a self, links: &'a [LinkStatus]) -> impl Iterator<Item = &'a MirrorStatus> {
        let all = links.iter().flat_map(|link| &link.mirrors);
        all.filter(|mirror| self.topic.as_ref().is_none_or(|only| *only == mirror.topic))
    }

    fn show(&self, links: &[LinkStatus]) -> Result<(), String> {
        print(&links, self.output.json, |links| output::links(links))
    }
}
