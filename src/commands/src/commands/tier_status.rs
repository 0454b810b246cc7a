//! `strandline tier status`: the tiered partitions of the whole cluster.

pub(crate) mod screen;
mod summary;
mod tables;

use std::collections::BTreeMap;
use std::fmt;

use indicatif::HumanBytes;
use strandline_broker::PartitionTierStatus;
use strandline_broker::operations::{
    ClusterReport, ClusterStores, ClusterTierStatus, ScrubCoverage,
};

use self::screen::Detail;
use self::summary::summary;
use crate::http_get::Pages;
use crate::http_get::body_of_success;

/// On a terminal, `--topic` shows the table of a topic that has at most this many partitions.
const SCREEN_PARTITIONS: usize = 12;

/// `None` if the broker's release knows only its own replicas.
pub(super) async fn of_cluster(
    pages: &Pages,
    address: &str,
) -> Result<Option<ClusterTierStatus>, String> {
    const ROUTE: &str = "/cluster/tier";
    match pages.get(address, ROUTE).await? {
        (404, body) if body.is_empty() => Ok(None),
        response => serde_json::from_str(&body_of_success(address, ROUTE, response)?)
            .map_err(|e| format!("{address}: {e}")),
    }
}

enum StatusError {
    Request(String),
    Json(serde_json::Error),
    NotTiered { topic: String },
}

impl fmt::Display for StatusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(reason) => f.write_str(reason),
            Self::Json(error) => error.fmt(f),
            Self::NotTiered { topic } => write!(
                f,
                "--topic {topic}: no broker reports a partition of a tiered topic of that name (remote.storage.enable=true makes a topic tiered)"
            ),
        }
    }
}

pub async fn run(pages: &Pages, topic: Option<&str>, json: bool) -> Result<(), String> {
    let reported = report(pages, topic, json, Detail::of_stdout()).await;
    reported.map_err(|error| error.to_string())
}

/// `tier status --all`
pub(crate) async fn run_all(pages: &Pages, topic: Option<&str>, json: bool) -> Result<(), String> {
    let reported = report(pages, topic, json, Detail::All).await;
    reported.map_err(|error| error.to_string())
}

async fn report(
    pages: &Pages,
    topic: Option<&str>,
    json: bool,
    detail: Detail,
) -> Result<(), StatusError> {
    let mut status = ClusterTierStatus::default();
    let whole = of_cluster(pages, pages.live_address().await).await;
    if let Some(whole) = whole.map_err(StatusError::Request)? {
        status = whole;
    } else {
        status.warnings.push("the broker runs an older release, so only the replicas at the addresses of --http are shown".to_owned());
        for address in pages.addresses() {
            let own = pages.call_at(address, "GET", "/tier/status", &[]).await;
            let own: Vec<PartitionTierStatus> = own.map_err(StatusError::Request)?;
            status.partitions.extend(own);
        }
    }
    status
        .unreported
        .retain(|name, _| topic.is_none_or(|topic| name == topic));
    status.partitions = merged(status.partitions, topic);
    let tables = tables::read(pages, topic, &mut status.warnings).await;
    let is_short = topic.is_some() && status.partitions.len() <= SCREEN_PARTITIONS;
    if detail == Detail::Summary && !json && !is_short {
        let faults = store_faults(pages, &mut status.warnings).await;
        let mut lines = summary(&status, &faults, now_ms());
        // The verdict stays last.
        let verdict = lines.pop();
        lines.extend(tables::totals(&tables).into_iter().chain(verdict));
        println!("{}", lines.join("\n"));
        return Ok(());
    }
    status
        .warnings
        .extend(status.unreported.iter().map(|(name, partitions)| {
        format!(
            "the status is partial: no leader has reported the partitions {partitions:?} of {name}"
        )
    }));
    status
        .warnings
        .iter()
        .for_each(|warning| eprintln!("warning: {warning}"));
    let partitions = status.partitions;
    if let (true, Some(topic)) = (partitions.is_empty(), topic) {
        let topic = topic.to_owned();
        return Err(StatusError::NotTiered { topic });
    }
    if json {
        let text = serde_json::to_string_pretty(&partitions).map_err(StatusError::Json)?;
        println!("{text}");
    } else {
        print!("{}", table(&partitions, now_ms()));
        for line in tables::details(&tables, now_ms()) {
            println!("{line}");
        }
        status
            .evictions
            .iter()
            .for_each(|line| println!("eviction: {line}"));
        if let Some(scrub) = status.scrub.filter(|scrub| scrub.segments > 0) {
            println!("{}", coverage(&scrub, now_ms()));
        }
    }
    Ok(())
}

/// The stores that fail their brokers' checks. A partition reports an error only if it has work to do.
async fn store_faults(pages: &Pages, warnings: &mut Vec<String>) -> Vec<String> {
    let report = pages
        .call::<ClusterReport>("GET", "/cluster/status", &[])
        .await;
    let stores = report.and_then(|report| {
        let older = || "the broker runs an older release".to_owned();
        report.stores.ok_or_else(older)
    });
    let stores = stores.unwrap_or_else(|reason| {
        warnings.push(format!("the object stores were not checked: {reason}"));
        ClusterStores::default()
    });
    if !stores.unreported.is_empty() {
        let brokers = screen::some_of(stores.unreported.iter().map(ToString::to_string));
        warnings.push(format!("these brokers have checked no store: {brokers}"));
    }
    let faults = stores.checked.iter().filter_map(|status| {
        let reason = &status.failing.first()?.reason;
        let brokers = screen::counted(status.failing.len(), "broker");
        Some(format!("{} fails for {brokers}: {reason}", status.store))
    });
    faults.collect()
}

/// The progress of the background scrub.
fn scrub_progress(scrub: &ScrubCoverage, now_ms: i64) -> String {
    let last = match scrub.finished_ms {
        Some(at) => format!(
            "the last pass ended {} ago",
            duration(now_ms.saturating_sub(at).max(0))
        ),
        None => "no pass has ended".to_owned(),
    };
    let read = scrub
        .read_segments
        .map(|read| format!("; this pass has read {read} of {} segments", scrub.segments));
    format!(
        "scrub: {last}{}; {} fault(s)",
        read.unwrap_or_default(),
        scrub.faults
    )
}

/// The progress and the schedule of the background checks.
fn coverage(scrub: &ScrubCoverage, now_ms: i64) -> String {
    let seconds = |seconds: f64| duration((seconds * 1000.0) as i64);
    let schedule = &scrub.schedule;
    let reads = match schedule.pass_seconds {
        Some(pass) => format!("a pass takes {}", seconds(pass)),
        None => "the background scrub is disabled".to_owned(),
    };
    format!(
        "{}\nscrub: within ${:.2} a month, sizes are checked every {}, and {reads}",
        scrub_progress(scrub, now_ms),
        schedule.budget_dollars_per_month,
        seconds(schedule.listing_seconds),
    )
}

/// One line for each partition, the leader's where there is one.
fn merged(told: Vec<PartitionTierStatus>, topic: Option<&str>) -> Vec<PartitionTierStatus> {
    let mut all: BTreeMap<(String, i32), PartitionTierStatus> = BTreeMap::new();
    for status in told {
        if topic.is_some_and(|topic| status.topic != topic) {
            continue;
        }
        let key = (status.topic.clone(), status.partition);
        let known = all.entry(key).or_insert_with(|| status.clone());
        if status.leads && !known.leads {
            *known = status;
        }
    }
    all.into_values().collect()
}

#[expect(
    clippy::disallowed_methods,
    reason = "shows the time until the next attempt"
)]
fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}

/// Columns as wide as their contents. An error follows its partition on a line of its own.
fn table(partitions: &[PartitionTierStatus], now_ms: i64) -> String {
    let head = [
        "PARTITION",
        "LOCAL",
        "BYTES",
        "REMOTE",
        "BYTES",
        "SEGMENTS",
        "LAG BYTES",
        "LAG",
    ];
    let mut rows = vec![head.map(str::to_owned)];
    for p in partitions {
        let range = |from: i64, to: i64| match from {
            -1 => "-".to_owned(),
            from => format!("{from}..{to}"),
        };
        let lag = |text: String| if p.leads { text } else { "-".to_owned() };
        rows.push([
            format!("{}-{}", p.topic, p.partition),
            range(p.local_start_offset, p.local_end_offset),
            HumanBytes(p.local_bytes).to_string(),
            range(p.remote_start_offset, p.remote_end_offset),
            HumanBytes(p.remote_bytes).to_string(),
            p.remote_segments.to_string(),
            lag(HumanBytes(p.copy_lag_bytes).to_string()),
            lag(duration(p.copy_lag_ms)),
        ]);
    }
    let mut text = String::new();
    for (number, line) in aligned(&rows).enumerate() {
        text.push_str(&line);
        text.push('\n');
        let partition = number.checked_sub(1).and_then(|n| partitions.get(n));
        if let Some((p, error)) = partition.and_then(|p| Some((p, p.last_error.as_ref()?))) {
            text.push_str(&format!("    {error}{}\n", next_try(p, now_ms)));
        }
    }
    text
}

fn next_try(partition: &PartitionTierStatus, now_ms: i64) -> String {
    partition.next_try_ms.map_or_else(String::new, |at| {
        let wait = duration(at.saturating_sub(now_ms).max(0));
        format!(" (next try in {wait})")
    })
}

/// The lines of a table: the first column at the left, and the others at the right.
pub(super) fn aligned(rows: &[impl AsRef<[String]>]) -> impl Iterator<Item = String> {
    let columns = 0..rows.first().map_or(0, |head| head.as_ref().len());
    let widths: Vec<_> = columns
        .map(|column| {
            rows.iter()
                .filter_map(|row| Some(row.as_ref().get(column)?.len()))
                .max()
                .unwrap_or(0)
        })
        .collect();
    rows.iter().map(move |row| {
        row.as_ref()
            .iter()
            .zip(&widths)
            .enumerate()
            .map(|(column, (cell, width))| {
                if column == 0 {
                    format!("{cell:<width$}")
                } else {
                    format!("  {cell:>width$}")
                }
            })
            .collect()
    })
}

/// As people write it: `850 ms`, `12 s`, `3 min 20 s`, `2 h 5 min`, `3 d 4 h`.
pub(super) fn duration(ms: i64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn status(
        topic: &str,
        partition: i32,
        leads: bool,
        lag_ms: i64,
    ) -> PartitionTierStatus {
        let told = serde_json::json!({
            "topic": topic,
            "partition": partition,
            "leads": leads,
            "local_start_offset": 0,
            "local_end_offset": 1_000_000,
            "local_bytes": 5_u64 << 30,
            "remote_start_offset": 0,
            "remote_end_offset": 900_000,
            "remote_bytes": 70_u64 << 30,
            "remote_segments": 80,
            "copy_lag_bytes": 1 << 20,
            "copy_lag_ms": lag_ms,
        });
        serde_json::from_value(told).unwrap()
    }

    #[test]
    fn the_leader_of_a_partition_has_the_say_whoever_was_asked_first() {
        let told = vec![
            status("b", 0, false, 0),
            status("a", 1, true, 5),
            status("b", 0, true, 7000),
            status("b", 0, false, 0),
        ];
        let all = merged(told.clone(), None);
        let lags: Vec<_> = all
            .iter()
            .map(|p| (p.topic.as_str(), p.copy_lag_ms))
            .collect();
        assert_eq!(lags, [("a", 5), ("b", 7000)]);
        assert_eq!(merged(told, Some("c")), []);
    }

    #[test]
    fn a_table_fits_a_terminal_and_has_times_as_people_write_them() {
        let mut failing = status("orders", 0, true, 125_000);
        failing.last_error = Some("copy: no such bucket".into());
        failing.next_try_ms = Some(61_000);
        let text = table(&[failing, status("orders", 1, false, 0)], 1_000);
        assert!(text.lines().all(|line| line.len() <= 100), "{text}");
        assert!(text.contains("2 min 5 s"), "{text}");
        assert!(
            text.contains("    copy: no such bucket (next try in 1 min 0 s)\n"),
            "{text}"
        );
        // A follower does not know the lag.
        assert!(text.lines().last().unwrap().ends_with('-'), "{text}");
        for (ms, expected) in [
            (850, "850 ms"),
            (12_000, "12 s"),
            (7_500_000, "2 h 5 min"),
            (273_600_000, "3 d 4 h"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }
}
