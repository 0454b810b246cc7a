//! `kafka-acls`

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use strandline_client::{Cluster, check};
use strandline_types::acl::{
    AclOperation, AclPermission, CLUSTER_NAME, PatternType, ResourceType, WILDCARD,
};
use strandline_wire::{StrBytes, text};

use crate::command::{Connect, Failure, Outcome, parse};

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// Adds entries.
    #[arg(long)]
    add: bool,
    /// Removes entries.
    #[arg(long)]
    remove: bool,
    /// Lists entries, of the given resources or of all.
    #[arg(long)]
    list: bool,
    /// A topic; '*' stands for all topics.
    #[arg(long)]
    topic: Vec<String>,
    /// A group; '*' stands for all groups.
    #[arg(long)]
    group: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
    /// A transactional id; '*' stands for all.
    #[arg(long)]
    transactional_id: Vec<String>,
    /// A delegation token.
    #[arg(long)]
    delegation_token: Vec<String>,
    /// A user as a resource, for CreateTokens and DescribeTokens.
    #[arg(long)]
    user_principal: Vec<String>,
    /// literal or prefixed; to list or remove also any, or match for all entries that are about the resource.
    #[arg(long, default_value = "literal")]
    resource_pattern_type: String,
    /// Read, Write, Create, Delete, Alter, Describe, ClusterAction, AlterConfigs, DescribeConfigs, IdempotentWrite,
    /// CreateTokens, DescribeTokens, TwoPhaseCommit or All.
    #[arg(long, default_value = "All")]
    operation: Vec<String>,
    /// A principal that is allowed: User:name.
    #[arg(long)]
    allow_principal: Vec<String>,
    /// A principal that is denied, whatever else allows it.
    #[arg(long)]
    deny_principal: Vec<String>,
    /// Lists only what is about this principal.
    #[arg(long)]
    principal: Vec<String>,
    /// The address from which allowed principals come; every one without it.
    #[arg(long)]
    allow_host: Vec<String>,
    /// The address from which denied principals come; every one without it.
    #[arg(long)]
    deny_host: Vec<String>,
    /// The operations of a producer: Write, Describe and Create for its topics.
    #[arg(long)]
    producer: bool,
    /// The operations of a consumer: Read and Describe for its topics, Read for its groups.
    #[arg(long)]
    consumer: bool,
    /// With --producer: IdempotentWrite for the cluster.
    #[arg(long)]
    idempotent: bool,
    /// Asks nothing before entries are removed.
    #[arg(long)]
    force: bool,
}

/// Kafka's numbers of filters that stand for any value, and for every pattern about a name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// A resource, or a filter for resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Resource {
    /// `None`: any.
    kind: Option<ResourceType>,
    name: Option<String>,
    pattern: i8,
}

impl Resource {
    const ALL: Self = Self {
        kind: None,
        name: None,
        pattern: ANY,
    };
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = self.kind.map_or("ANY", ResourceType::name);
        let name = self.name.as_deref().unwrap_or("<any>");
        let pattern = match self.pattern {
            ANY => "ANY",
            MATCH => "MATCH",
            code => PatternType::from_code(code).map_or("UNKNOWN", PatternType::name),
        };
        write!(
            f,
            "ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})"
        )
    }
}

/// An entry without its resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: String,
    host: String,
    operation: AclOperation,
    permission: AclPermission,
}

impl std::fmt::Display for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "(principal={principal}, host={host}, operation={}, permissionType={})",
            operation.name(),
            permission.name()
        )
    }
}

type Entries = BTreeMap<Resource, BTreeSet<Entry>>;

fn lines(entries: &BTreeSet<Entry>) -> String {
    let lines: Vec<String> = entries.iter().map(|entry| format!("\t{entry}")).collect();
    lines.join("\n")
}

/// The number of `--resource-pattern-type`.
fn pattern(options: &Options) -> Result<i8, Failure> {
    let given = options.resource_pattern_type.to_uppercase();
    let code = match given.as_str() {
        "ANY" => ANY,
        "MATCH" => MATCH,
        name => {
            let known = PatternType::ALL.iter().find(|known| known.name() == name);
            let unknown = || {
                Failure::stderr(format!(
                    "Invalid resource-pattern-type '{}': must be one of literal, prefixed, any, match",
                    options.resource_pattern_type
                ))
            };
            known.ok_or_else(unknown)?.code()
        }
    };
    if options.add && matches!(code, ANY | MATCH) {
        return Err(Failure::stderr(format!(
            "A '--resource-pattern-type' value of '{given}' is not valid when adding acls."
        )));
    }
    Ok(code)
}

/// The resources that were named.
fn resources(options: &Options) -> Result<BTreeSet<Resource>, Failure> {
    let pattern = pattern(options)?;
    let named = [
        (ResourceType::Topic, &options.topic),
        (ResourceType::Group, &options.group),
        (ResourceType::TransactionalId, &options.transactional_id),
        (ResourceType::DelegationToken, &options.delegation_token),
        (ResourceType::User, &options.user_principal),
    ];
    let mut found = BTreeSet::new();
    for (kind, names) in named {
        found.extend(names.iter().map(|name| Resource {
            kind: Some(kind),
            name: Some(name.trim().to_owned()),
            pattern,
        }));
    }
    if pattern == PatternType::Literal.code() && (options.cluster || options.idempotent) {
        found.insert(cluster());
    }
    Ok(found)
}

fn cluster() -> Resource {
    Resource {
        kind: Some(ResourceType::Cluster),
        name: Some(CLUSTER_NAME.to_owned()),
        pattern: PatternType::Literal.code(),
    }
}

/// The entries with these operations, for everybody who was named.
fn entries(options: &Options, operations: &[AclOperation]) -> BTreeSet<Entry> {
    let sides = [
        (
            AclPermission::Allow,
            &options.allow_principal,
            &options.allow_host,
        ),
        (
            AclPermission::Deny,
            &options.deny_principal,
            &options.deny_host,
        ),
    ];
    let mut found = BTreeSet::new();
    for (permission, principals, hosts) in sides {
        let everywhere = vec![WILDCARD.to_owned()];
        let hosts = if hosts.is_empty() { &everywhere } else { hosts };
        for principal in principals {
            for host in hosts {
                found.extend(operations.iter().map(|operation| Entry {
                    principal: principal.trim().to_owned(),
                    host: host.trim().to_owned(),
                    operation: *operation,
                    permission,
                }));
            }
        }
    }
    found
}

/// `Read`, `DescribeConfigs` or `DESCRIBE_CONFIGS`
fn operation(name: &str) -> Result<AclOperation, Failure> {
    let plain = |name: &str| name.replace('_', "").to_uppercase();
    let wanted = plain(name.trim());
    let mut known = AclOperation::ALL.iter().copied();
    let found = known.find(|known| plain(known.name()) == wanted);
    found.ok_or_else(|| Failure::stderr(format!("Unknown operation: {name}")))
}

/// The entries that the options ask for, by resource.
fn asked(options: &Options) -> Result<Entries, Failure> {
    use AclOperation::{Create, Describe, IdempotentWrite, Read, Write};
    let resources = resources(options)?;
    if resources.is_empty() {
        return Err(Failure::stderr(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token \
             <Delegation Token ID>",
        ));
    }
    let mut found = Entries::new();
    let mut add = |resource: &Resource, operations: &[AclOperation]| {
        let entries = entries(options, operations);
        found.entry(resource.clone()).or_default().extend(entries);
    };
    if !options.producer && !options.consumer {
        let operations = options.operation.iter().map(|name| operation(name));
        let operations = operations.collect::<Result<Vec<_>, _>>()?;
        for resource in &resources {
            if let Some(kind) = resource.kind {
                let fits =
                    |o: &AclOperation| *o == AclOperation::All || kind.operations().contains(o);
                if !operations.iter().all(fits) {
                    let names: Vec<&str> = kind.operations().iter().map(|o| o.name()).collect();
                    return Err(Failure::stderr(format!(
                        "ResourceType {} only supports operations [{}, ALL]",
                        kind.name(),
                        names.join(", ")
                    )));
                }
            }
            add(resource, &operations);
        }
        return Ok(found);
    }
    for resource in &resources {
        if options.producer {
            match resource.kind {
                Some(ResourceType::Topic) => add(resource, &[Write, Describe, Create]),
                Some(ResourceType::TransactionalId) => add(resource, &[Write, Describe]),
                _ => {}
            }
        }
        if options.consumer {
            match resource.kind {
                Some(ResourceType::Topic) => add(resource, &[Read, Describe]),
                Some(ResourceType::Group) => add(resource, &[Read]),
                _ => {}
            }
        }
    }
    if options.producer && options.idempotent {
        add(&cluster(), &[IdempotentWrite]);
    }
    Ok(found)
}

fn check_options(options: &Options) -> Outcome {
    let wrong = |text: &str| Err(Failure::stderr(text));
    if [options.add, options.remove, options.list]
        .iter()
        .filter(|chosen| **chosen)
        .count()
        != 1
    {
        return wrong("Command must include exactly one action: --list, --add, --remove. ");
    }
    if !options.principal.is_empty() && !options.list {
        return wrong("The --principal option is only available if --list is set");
    }
    if options.producer && options.topic.is_empty() {
        return wrong("With --producer you must specify a --topic");
    }
    if options.idempotent && !options.producer {
        return wrong("The --idempotent option is only available if --producer is set");
    }
    let is_whole = !options.topic.is_empty() && !options.group.is_empty();
    let is_more = !options.producer && (options.cluster || !options.transactional_id.is_empty());
    if options.consumer && (!is_whole || is_more) {
        return wrong(
            "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should \
             be specified.",
        );
    }
    Ok(())
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    check_options(&options)?;
    let cluster = options.connect.cluster("adminclient-1")?;
    if options.add {
        add(&cluster, &options).await?;
    } else if options.remove {
        remove(&cluster, &options).await?;
    }
    list(&cluster, &options).await
}

async fn add(cluster: &Cluster, options: &Options) -> Outcome {
    if options.allow_principal.is_empty() && options.deny_principal.is_empty() {
        return Err(Failure::stderr(
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        ));
    }
    for (resource, wanted) in asked(options)? {
        let there = described(cluster, &resource).await?;
        let there = there.get(&resource).cloned().unwrap_or_default();
        for entry in wanted.intersection(&there) {
            println!("Acl (pattern={resource}, entry={entry}) already exists.");
        }
        let new: BTreeSet<Entry> = wanted.difference(&there).cloned().collect();
        if new.is_empty() {
            continue;
        }
        println!(
            "Adding ACLs for resource `{resource}`: \n {}\n",
            lines(&new)
        );
        let creations = new.iter().map(|entry| {
            AclCreation::default()
                .with_resource_type(resource.kind.map_or(ANY, ResourceType::code))
                .with_resource_name(text(resource.name.clone().unwrap_or_default()))
                .with_resource_pattern_type(resource.pattern)
                .with_principal(text(entry.principal.clone()))
                .with_host(text(entry.host.clone()))
                .with_operation(entry.operation.code())
                .with_permission_type(entry.permission.code())
        });
        let request = m::CreateAclsRequest::default().with_creations(creations.collect());
        let answer = cluster.call_any("createAcls", &request).await?;
        for result in &answer.results {
            check("acls", result.error_code, result.error_message.as_ref())?;
        }
    }
    Ok(())
}

async fn remove(cluster: &Cluster, options: &Options) -> Outcome {
    for (resource, entries) in asked(options)? {
        let question = if entries.is_empty() {
            format!(
                "Are you sure you want to delete all ACLs for resource filter `{resource}`? (y/n)"
            )
        } else {
            format!(
                "Are you sure you want to remove ACLs: \n {}\n from resource filter `{resource}`? (y/n)",
                lines(&entries)
            )
        };
        if !options.force && !confirmed(&question) {
            continue;
        }
        let filter = |entry: Option<&Entry>| {
            // The default of a nullable string is empty, which matches nothing.
            let all = DeleteAclsFilter::default()
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_resource_type_filter(resource.kind.map_or(ANY, ResourceType::code))
                .with_resource_name_filter(resource.name.clone().map(text))
                .with_pattern_type_filter(resource.pattern)
                .with_operation(ANY)
                .with_permission_type(ANY);
            match entry {
                None => all,
                Some(entry) => all
                    .with_principal_filter(Some(text(entry.principal.clone())))
                    .with_host_filter(Some(text(entry.host.clone())))
                    .with_operation(entry.operation.code())
                    .with_permission_type(entry.permission.code()),
            }
        };
        let filters = if entries.is_empty() {
            vec![filter(None)]
        } else {
            entries.iter().map(|entry| filter(Some(entry))).collect()
        };
        let request = m::DeleteAclsRequest::default().with_filters(filters);
        let answer = cluster.call_any("deleteAcls", &request).await?;
        for result in &answer.filter_results {
            check("acls", result.error_code, result.error_message.as_ref())?;
        }
    }
    Ok(())
}

fn confirmed(question: &str) -> bool {
    println!("{question}");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.is_ok() && answer.trim().eq_ignore_ascii_case("y")
}

async fn list(cluster: &Cluster, options: &Options) -> Outcome {
    let mut resources = resources(options)?;
    if resources.is_empty() {
        resources.insert(Resource::ALL);
    }
    let mut found = Entries::new();
    for resource in &resources {
        for (resource, entries) in described(cluster, resource).await? {
            found.entry(resource).or_default().extend(entries);
        }
    }
    let print = |entries: &Entries| {
        for (resource, entries) in entries.iter().filter(|(_, entries)| !entries.is_empty()) {
            println!(
                "Current ACLs for resource `{resource}`:\n{}\n",
                lines(entries)
            );
        }
    };
    if options.principal.is_empty() {
        print(&found);
        return Ok(());
    }
    for principal in &options.principal {
        println!("ACLs for principal `{principal}`");
        let mut of_principal = found.clone();
        for entries in of_principal.values_mut() {
            entries.retain(|entry| entry.principal == principal.trim());
        }
        print(&of_principal);
    }
    Ok(())
}

/// The entries about resources that a filter matches.
async fn described(cluster: &Cluster, filter: &Resource) -> Result<Entries, Failure> {
    let request = m::DescribeAclsRequest::default()
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_resource_type_filter(filter.kind.map_or(ANY, ResourceType::code))
        .with_resource_name_filter(filter.name.clone().map(text))
        .with_pattern_type_filter(filter.pattern)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let answer = cluster.call_any("describeAcls", &request).await?;
    check("acls", answer.error_code, answer.error_message.as_ref())?;
    let owned = |text: &StrBytes| text.to_string();
    let mut found = Entries::new();
    for resource in answer.resources {
        let entries = resource.acls.iter().filter_map(|acl| {
            Some(Entry {
                principal: owned(&acl.principal),
                host: owned(&acl.host),
                operation: AclOperation::from_code(acl.operation)?,
                permission: AclPermission::from_code(acl.permission_type)?,
            })
        });
        let entries = entries.collect();
        let resource = Resource {
            kind: ResourceType::from_code(resource.resource_type),
            name: Some(owned(&resource.resource_name)),
            pattern: resource.pattern_type,
        };
        found.insert(resource, entries);
    }
    Ok(found)
}
