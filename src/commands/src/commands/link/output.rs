//! The text of the `link` commands. Names from the source may have any character, so they are escaped.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use strandline_broker::links::{AccessCopy, LinkPlan, LinkStatus, MirrorStatus, VerifiedTopic};

fn known(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

fn line(prefix: &str, text: &str) {
    let escaped = text.chars().map(|c| {
        if c.is_control() {
            c.escape_default().to_string()
        } else {
            c.into()
        }
    });
    println!("{prefix}{}", escaped.collect::<String>());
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
        println!(
            "link {}: {} of cluster {}{adding}{}",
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
            let problem = known(mirror.problem.as_ref().or(mirror.cancellation.as_ref()));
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
        for group in &link.groups {
            line("group ", &format!("{}: {}", group.group, group.state));
        }
        link.promotion_obstacle
            .iter()
            .for_each(|obstacle| line("the promotion waits: ", obstacle));
        problems(std::slice::from_ref(link));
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
        let lag = mirror.lag.map_or_else(
            || "an unknown number of".into(),
            |lag| format!("at least {lag}"),
        );
        println!("{} lacks {lag} offset(s) of the source.", mirror.topic);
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
