//! The text of the `link` commands. Names from the source may have any character, so they are escaped.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use strandline_broker::links::{
    AccessCopy, LinkPlan, LinkStatus, MirrorStatus, Objection, PartitionRepair, PromotionPlan,
    VerifiedTopic,
};

fn known(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

pub(super) fn escaped(text: &str) -> String {
    let escaped = text.chars().map(|c| {
        if c.is_control() {
            c.escape_default().to_string()
        } else {
            c.into()
        }
    });
    escaped.collect()
}

fn line(prefix: &str, text: &str) {
    println!("{prefix}{}", escaped(text));
}

pub(super) fn objections<'a>(all: impl IntoIterator<Item = &'a Objection>) {
    for Objection { name, message } in all {
        line("objection ", &format!("[{name}] {message}"));
    }
}

pub(super) fn promotion(plan: &PromotionPlan) {
    plan.topics.iter().for_each(|topic| line("topic ", topic));
    plan.groups.iter().for_each(|group| line("group ", group));
    for Objection { name, message } in &plan.accepted {
        line("accepted ", &format!("[{name}] {message}"));
    }
    objections(&plan.objections);
    if plan.objections.is_empty() {
        println!("The check has no objection. Nothing was changed.");
    }
}

pub(super) fn repairs(repairs: &[PartitionRepair], is_executed: bool) {
    for one in repairs {
        let partition = one.partition.map(|number| format!("-{number}"));
        let name = format!("{}{}", one.topic, partition.unwrap_or_default());
        line("", &format!("{name}: {}", one.fault));
        one.repair.iter().for_each(|text| line("  repair: ", text));
        one.problem
            .iter()
            .for_each(|text| line("  no repair: ", text));
    }
    match repairs.iter().filter(|one| one.repair.is_some()).count() {
        0 if repairs.is_empty() => println!("No partition has failed."),
        0 => println!("Nothing was changed."),
        count if is_executed => println!("Repaired {count} partition(s)."),
        count => println!(
            "Nothing was changed. --execute repairs {count} partition(s), which cannot be undone."
        ),
    }
}

pub(super) fn plan(plan: &LinkPlan) {
    println!(
        "{:<40} {:>10} {:>14} {:>12}  PROBLEM",
        "TOPIC", "PARTITIONS", "OFFSETS", "LOCAL BYTES"
    );
    for topic in &plan.topics {
        let bytes = known(topic.bytes.map(|bytes| HumanBytes(bytes.max(0) as u64)));
        let problem = known(topic.problem.as_ref());
        line(
            "",
            &format!(
                "{:<40} {:>10} {:>14} {bytes:>12}  {problem}",
                topic.topic,
                topic.partitions,
                known(topic.offsets)
            ),
        );
    }
    println!(
        "\n{} topic(s) and {} group(s) of cluster {} match.",
        plan.topics.len(),
        plan.groups.len(),
        plan.source_cluster_id
    );
    plan.warnings
        .iter()
        .for_each(|warning| line("warning: ", warning));
    let is_shown = |one: &&Objection| {
        let mut topics = plan.topics.iter().filter(|topic| topic.problem.is_some());
        one.kind() == "missing" && topics.any(|topic| one.subject() == Some(&topic.topic))
    };
    objections(plan.objections.iter().filter(|one| !is_shown(one)));
}

pub(super) fn links(links: &[LinkStatus]) {
    if links.is_empty() {
        println!("The cluster has no link.");
    }
    for link in links {
        let left = link.seconds_left.filter(|seconds| *seconds > 0);
        let left = left.map(|seconds| {
            format!(
                ", about {} left",
                HumanDuration(Duration::from_secs(seconds))
            )
        });
        let adding = if link.adds_topics {
            ""
        } else {
            ", adds no topics"
        };
        let except = match &*link.excluded_topics {
            "" => String::new(),
            excluded => format!(" except {excluded}"),
        };
        println!(
            "link {}: {}{except} of cluster {}{adding}{}",
            link.name,
            link.topics,
            link.source_cluster_id,
            left.unwrap_or_default()
        );
        println!(
            "{:<40} {:<10} {:>10} {:>14} {:>14}  PROBLEM",
            "TOPIC", "STATE", "PARTITIONS", "OFFSETS", "LAG"
        );
        for mirror in &link.mirrors {
            let problem = mirror.problem.as_deref().or(mirror.cancellation.as_deref());
            let problem =
                known(problem.or(mirror.is_throttled.then_some("throttled by the source")));
            let MirrorStatus {
                topic,
                state,
                partitions,
                offsets,
                ..
            } = mirror;
            line(
                "",
                &format!(
                    "{topic:<40} {state:<10} {partitions:>10} {offsets:>14} {:>14}  {problem}",
                    known(mirror.lag)
                ),
            );
        }
        let skipping = link.mirrors.iter().filter(|one| one.skipped_offsets > 0);
        let skipped = skipping.clone().map(|one| one.skipped_offsets);
        if let skipped @ 1.. = skipped.fold(0, i64::saturating_add) {
            println!(
                "The source has deleted {skipped} offset(s) of {} topic(s) before they were copied.",
                skipping.count()
            );
        }
        for group in &link.groups {
            line("group ", &format!("{}: {}", group.group, group.state));
        }
        link.promotion_obstacle
            .iter()
            .for_each(|obstacle| line("the promotion waits: ", obstacle));
        let is_objection =
            |problem: &&String| link.objections.iter().any(|one| one.message == **problem);
        let others = link
            .problems
            .iter()
            .filter(|problem| !is_objection(problem));
        others.for_each(|problem| line("problem: ", problem));
        objections(&link.objections);
    }
}

pub(super) fn problems(links: &[LinkStatus]) {
    let all = links.iter().flat_map(|link| &link.problems);
    all.for_each(|problem| line("problem: ", problem));
}

pub(super) fn verification(topics: &[VerifiedTopic]) {
    for topic in topics {
        let VerifiedTopic {
            equal_records,
            uncompared_offsets,
            ..
        } = topic;
        println!(
            "{}: {equal_records} equal record(s); {uncompared_offsets} offset(s) of the source not compared",
            topic.topic
        );
        topic.faults.iter().for_each(|fault| line("  ", fault));
    }
}

pub(super) fn failover<'a>(mirrors: impl Iterator<Item = &'a MirrorStatus>, is_executed: bool) {
    for mirror in mirrors.filter(|mirror| mirror.state != "promoted") {
        let topic = &mirror.topic;
        match mirror.lag {
            None => println!("{topic} lacks an unknown number of offset(s) of the source."),
            Some(0) => println!("{topic} had every offset when the source was last read."),
            Some(lag) => println!("{topic} lacks at least {lag} offset(s) of the source."),
        }
        for partition in &mirror.open_transactions {
            println!(
                "  Open transactions in partition {partition} are aborted, even if they have committed in others."
            );
        }
    }
    if is_executed {
        println!("The topics are writable, and nothing more is copied into them.");
    } else {
        println!(
            "Nothing was changed. With --execute, the topics become writable, which cannot be undone."
        );
    }
}

pub(super) fn access(copy: &AccessCopy, is_executed: bool) {
    copy.acls.iter().for_each(|acl| line("ACL ", acl));
    copy.quotas.iter().for_each(|quota| line("quota ", quota));
    copy.missing_users
        .iter()
        .for_each(|user| line("create this SCRAM user yourself: ", user));
    copy.warnings
        .iter()
        .for_each(|warning| line("warning: ", warning));
    let done = if is_executed {
        "Copied"
    } else {
        "--execute would copy"
    };
    println!(
        "{done} {} ACL(s) and {} quota(s).",
        copy.acls.len(),
        copy.quotas.len()
    );
}
