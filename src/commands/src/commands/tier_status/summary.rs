//! `tier status` on a terminal: the problems, a summary and the verdict. The number of lines does not
//! depend on the number of topics.

use std::collections::BTreeSet;

use indicatif::HumanBytes;
use strandline_broker::PartitionTierStatus;
use strandline_broker::operations::{ClusterTierStatus, MAX_COPY_LAG_MS};

use super::screen::{counted, grouped, some_of};
use super::{duration, next_try, scrub_progress};

/// The kinds of error that are shown, and likewise the kinds of warning and of eviction.
const MAX_KINDS: usize = 3;
/// A long message keeps this many characters at each end. The cause is usually at the end.
const END_CHARACTERS: usize = 120;

/// `status` has one entry for each partition.
pub(super) fn summary(
    status: &ClusterTierStatus,
    store_faults: &[String],
    now_ms: i64,
) -> Vec<String> {
    let mut lines = notes("store", store_faults);
    lines.extend(errors(&status.partitions, now_ms));
    lines.extend(notes("warning", &status.warnings));
    if !status.unreported.is_empty() {
        lines.push(format!(
            "warning: no leader has reported {} of {}",
            counted(status.unreported.values().map(Vec::len).sum(), "partition"),
            some_of(status.unreported.keys().cloned())
        ));
    }
    lines.extend(notes("eviction", &status.evictions));
    if !status.partitions.is_empty() {
        lines.extend(totals(&status.partitions));
    }
    let scrub = status.scrub.iter().filter(|scrub| scrub.segments > 0);
    lines.extend(scrub.map(|scrub| scrub_progress(scrub, now_ms)));
    lines.push(verdict(status, store_faults));
    lines
}

fn name(partition: &PartitionTierStatus) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

fn extent(partitions: &[&PartitionTierStatus]) -> String {
    let topics: BTreeSet<_> = partitions.iter().map(|p| &p.topic).collect();
    format!(
        "{} of {}",
        counted(partitions.len(), "partition"),
        counted(topics.len(), "topic")
    )
}

/// A message without the words in which equal problems differ: keys, ids, times and the topic.
fn kind(message: &str, topic: Option<&str>) -> String {
    let words = message.split_whitespace().filter(|word| {
        !word.contains(|c: char| c.is_ascii_digit())
            && Some(word.trim_matches([':', ';', ',', '\'', '"', '(', ')'])) != topic
    });
    words.collect::<Vec<_>>().join(" ")
}

/// One line, without the middle of a long message.
fn shortened(message: &str) -> String {
    let all: Vec<char> = message.replace(char::is_control, " ").chars().collect();
    if all.len() <= 2 * END_CHARACTERS {
        return all.into_iter().collect();
    }
    let start: String = all.iter().take(END_CHARACTERS).collect();
    let end: String = all.iter().skip(all.len() - END_CHARACTERS).collect();
    format!("{start}…{end}")
}

/// Each kind of error, with its partitions and the message of the first.
fn errors(partitions: &[PartitionTierStatus], now_ms: i64) -> Vec<String> {
    let error = |p: &PartitionTierStatus| p.last_error.clone().unwrap_or_default();
    let failing = partitions.iter().filter(|p| p.last_error.is_some());
    let groups = grouped(failing, |p| kind(&error(p), Some(&p.topic)));
    let mut lines = Vec::new();
    for group in groups.iter().take(MAX_KINDS) {
        let names = some_of(group.iter().map(|p| name(p)));
        lines.push(format!("error in {}: {names}", extent(group)));
        let message = |p: &&_| format!("    {}{}", shortened(&error(p)), next_try(p, now_ms));
        lines.extend(group.first().map(message));
    }
    let others: Vec<_> = groups.into_iter().skip(MAX_KINDS).flatten().collect();
    if !others.is_empty() {
        let names = some_of(others.iter().map(|p| name(p)));
        lines.push(format!("other errors in {}: {names}", extent(&others)));
    }
    lines
}

fn notes(label: &str, messages: &[String]) -> Vec<String> {
    let groups = grouped(messages, |message| kind(message, None));
    let shown = groups.iter().take(MAX_KINDS).filter_map(|group| {
        let (first, others) = group.split_first()?;
        Some(match others.len() {
            0 => format!("{label}: {}", shortened(first)),
            more => format!("{label}: {} (and {more} like it)", shortened(first)),
        })
    });
    let mut lines: Vec<_> = shown.collect();
    let hidden: usize = groups.iter().skip(MAX_KINDS).map(Vec::len).sum();
    if hidden > 0 {
        lines.push(format!("{label}: and {hidden} more"));
    }
    lines
}

fn totals(partitions: &[PartitionTierStatus]) -> [String; 4] {
    let sum = |partitions: &[&PartitionTierStatus], of: fn(&PartitionTierStatus) -> u64| {
        partitions
            .iter()
            .map(|p| of(p))
            .fold(0, u64::saturating_add)
    };
    let all: Vec<_> = partitions.iter().collect();
    // Only a leader knows the lag.
    let lagging = partitions
        .iter()
        .filter(|p| p.leads && p.copy_lag_bytes > 0);
    let lagging: Vec<_> = lagging.collect();
    let waiting = match lagging.iter().max_by_key(|p| p.copy_lag_ms) {
        None if partitions.iter().all(|p| p.leads) => "nothing".to_owned(),
        None => "unknown for the partitions without a leader".to_owned(),
        Some(oldest) => format!(
            "{} in {}; {} has waited longest, for {}",
            HumanBytes(sum(&lagging, |p| p.copy_lag_bytes)),
            counted(lagging.len(), "partition"),
            name(oldest),
            duration(oldest.copy_lag_ms)
        ),
    };
    [
        format!("tiered:    {} (--all lists them)", extent(&all)),
        format!(
            "local:     {}, not counting followers",
            HumanBytes(sum(&all, |p| p.local_bytes))
        ),
        format!(
            "remote:    {} in {}",
            HumanBytes(sum(&all, |p| p.remote_bytes)),
            counted(sum(&all, |p| p.remote_segments) as usize, "segment")
        ),
        format!("to upload: {waiting}"),
    ]
}

fn verdict(status: &ClusterTierStatus, store_faults: &[String]) -> String {
    let partitions = &status.partitions;
    let failing = partitions.iter().filter(|p| p.last_error.is_some()).count();
    let faults = status.scrub.as_ref().map_or(0, |scrub| scrub.faults);
    let lags = partitions.iter().filter(|p| p.leads).map(|p| p.copy_lag_ms);
    let lag_ms = lags.max().unwrap_or(0);
    if failing > 0 {
        let all = counted(partitions.len(), "partition");
        format!("not ok: errors in {failing} of {all}")
    } else if !store_faults.is_empty() {
        "not ok: an object store fails".to_owned()
    } else if faults > 0 {
        let faults = counted(faults as usize, "fault");
        format!("not ok: the scrub has found {faults}; see `strandline tier scrub`")
    } else if lag_ms > MAX_COPY_LAG_MS {
        format!("not ok: uploads are {} behind", duration(lag_ms))
    } else if !status.warnings.is_empty() || !status.unreported.is_empty() {
        "unknown: no error is reported, but see the warnings".to_owned()
    } else if partitions.is_empty() {
        "no topic is tiered (remote.storage.enable=true makes a topic tiered)".to_owned()
    } else if status.evictions.is_empty() {
        "ok: no partition reports an error".to_owned()
    } else {
        "ok, but a log directory evicts local segments".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::status;
    use super::*;

    /// Topic names without digits, so that only the topic's own name tells them apart.
    fn topic(number: u16) -> String {
        let letter = |n: u16| char::from(b'a' + (n % 26) as u8);
        format!("t{}{}", letter(number / 26), letter(number))
    }

    fn cluster(error: impl Fn(&str, i32) -> Option<String>) -> ClusterTierStatus {
        let mut cluster = ClusterTierStatus::default();
        for topic in (0..300).map(topic) {
            for partition in 0..2 {
                let mut one = status(&topic, partition, true, 1000);
                one.last_error = error(&topic, partition);
                cluster.partitions.push(one);
            }
        }
        cluster
    }

    fn rows_of_80_columns(lines: &[String]) -> usize {
        let rows = lines.iter().map(|line| line.chars().count().div_ceil(80));
        rows.sum()
    }

    #[test]
    fn equal_errors_of_300_topics_are_one_problem() {
        let failing = cluster(|topic, partition| {
            Some(format!(
                "copy: {topic}: segments/{topic}/{partition}/0.log: connection refused"
            ))
        });
        assert_eq!(
            summary(&failing, &[], 0),
            [
                "error in 600 partitions of 300 topics: taa-0, taa-1, tab-0 and 597 more",
                "    copy: taa: segments/taa/0/0.log: connection refused",
                "tiered:    600 partitions of 300 topics (--all lists them)",
                "local:     2.93 TiB, not counting followers",
                "remote:    41.02 TiB in 48000 segments",
                "to upload: 600.00 MiB in 600 partitions; tln-1 has waited longest, for 1 s",
                "not ok: errors in 600 of 600 partitions",
            ]
        );
    }

    #[test]
    fn different_long_errors_fit_a_screen_and_all_are_counted() {
        let mut failing =
            cluster(|topic, _| Some(format!("copy: {} x{topic}", "é\n".repeat(2000))));
        failing.unreported = (0..300).map(|n| (topic(n), vec![2, 3])).collect();
        failing.warnings = (0..30).map(|id| format!("broker {id} is down")).collect();
        let lines = summary(&failing, &[], 0);
        assert!(rows_of_80_columns(&lines) <= 24, "{lines:#?}");
        let text = lines.join("\n");
        for part in [
            "xtaa\n",
            "other errors in 594 partitions of 297 topics",
            "warning: broker 0 is down (and 29 like it)",
            "no leader has reported 600 partitions of taa, tab, tac and 297 more",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn only_a_complete_status_without_faults_is_ok() {
        let mut healthy = cluster(|_, _| None);
        assert_eq!(verdict(&healthy, &[]), "ok: no partition reports an error");
        assert!(verdict(&healthy, &["s3://b fails".into()]).starts_with("not ok"));
        healthy.evictions.push("broker 1: /data".into());
        assert!(verdict(&healthy, &[]).starts_with("ok, but"));
        healthy.unreported.insert("taa".into(), vec![2]);
        assert!(verdict(&healthy, &[]).starts_with("unknown"));
        healthy.partitions[7].copy_lag_ms = MAX_COPY_LAG_MS + 1;
        assert!(verdict(&healthy, &[]).starts_with("not ok: uploads are"));
        assert!(verdict(&ClusterTierStatus::default(), &[]).starts_with("no topic is tiered"));
    }
}
