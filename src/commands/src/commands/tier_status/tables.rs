//! The lines of `tier status` about Iceberg tables and conversions.

use indicatif::HumanBytes;
use strandline_broker::operations::TableStatus;
use strandline_types::validate_topic_name;

use super::screen::{counted, some_of};
use super::{duration, now_ms};
use crate::http_get::{Pages, body_of_success};

const ROUTE: &str = "/tier/tables";

/// Adds a warning for each table that lacks offsets, is behind or was not read. An earlier release has no tables.
pub(super) async fn read(
    pages: &Pages,
    topic: Option<&str>,
    warnings: &mut Vec<String>,
) -> Vec<TableStatus> {
    let address = pages.live_address().await;
    // A topic's name needs no escaping, and any other text names no table.
    let is_name = |name: &&str| validate_topic_name(name).is_ok();
    let path = topic
        .filter(is_name)
        .map_or(ROUTE.to_owned(), |name| format!("{ROUTE}?topic={name}"));
    let tables = match pages.get(address, &path).await {
        Ok((404, _)) => Ok(Vec::new()),
        response => response
            .and_then(|response| body_of_success(address, ROUTE, response))
            .and_then(|body| serde_json::from_str(&body).map_err(|error| error.to_string())),
    };
    let mut tables: Vec<TableStatus> = tables.unwrap_or_else(|reason| {
        warnings.push(format!("the tables were not checked: {reason}"));
        Vec::new()
    });
    tables.retain(|status| topic.is_none_or(|topic| topic == status.topic));
    warnings.extend(tables.iter().filter_map(warning));
    tables
}

fn warning(status: &TableStatus) -> Option<String> {
    let topic = &status.topic;
    if let Some(error) = &status.error {
        return Some(format!("the table of {topic} was not read: {error}"));
    }
    if status.has_table && status.table.is_none() {
        return Some(format!("the table of {topic} is not written yet"));
    } else if let Some(since_ms) = status.behind_since_ms {
        let lag = duration(now_ms().saturating_sub(since_ms).max(0));
        return Some(format!(
            "the table of {topic} is {lag} behind its uploads; the log of the live broker with the lowest id has the reason"
        ));
    }
    let (first, others) = status.table.as_ref()?.missing_offsets.split_first()?;
    let more = match others.len() {
        0 => String::new(),
        count => format!(" (and {})", counted(count, "other range")),
    };
    Some(format!(
        "the table of {topic} lacks the offsets {}..{} of partition {}, because {}{more}{}",
        first.start_offset,
        first.end_offset,
        first.partition,
        first.reason,
        pause(status)
    ))
}

fn pause(status: &TableStatus) -> &'static str {
    if status.is_paused {
        "; remote.log.copy.disable=true pauses all rewrites"
    } else if status.waits_for_restore {
        "; all rewrites wait for `tier restore --finish`"
    } else {
        ""
    }
}

fn ratio(segment_bytes: u64, file_bytes: u64) -> String {
    if file_bytes == 0 {
        return String::new();
    }
    let share = file_bytes as f64 / segment_bytes.max(1) as f64;
    format!(", {share:.2} of their size as segments")
}

/// A line or two for each topic.
pub(super) fn details(tables: &[TableStatus], now_ms: i64) -> Vec<String> {
    let mut lines = Vec::new();
    for status in tables {
        let topic = &status.topic;
        if let Some(table) = &status.table {
            let ends = table.end_offsets.iter();
            let ends =
                some_of(ends.map(|(partition, end)| format!("{end} in {topic}-{partition}")));
            let ends = if table.end_offsets.is_empty() {
                String::new()
            } else {
                format!("; ends at {ends}")
            };
            lines.push(format!(
                "table {topic}: {} in {}, {}{}{ends}; written {} ago{}",
                counted(table.rows as usize, "row"),
                counted(table.files as usize, "file"),
                HumanBytes(table.file_bytes),
                ratio(table.segment_bytes, table.file_bytes),
                duration(now_ms.saturating_sub(table.updated_ms).max(0)),
                if status.is_outdated {
                    ", and lacks later changes"
                } else if status.is_unchecked {
                    ", and not checked for lack of time"
                } else {
                    ""
                },
            ));
        }
        lines.extend(conversion(status));
    }
    lines
}

/// The count of a conversion can come from the table, which may then be older than the segments.
fn is_estimated(status: &TableStatus) -> bool {
    status.is_outdated || status.is_unchecked
}

fn conversion(status: &TableStatus) -> Option<String> {
    let (topic, left) = (&status.topic, status.unconverted_segments);
    let may_all_be_parquet = status.parquet_segments == status.segments;
    let goal = match status.table.as_ref().filter(|_| may_all_be_parquet) {
        _ if !status.has_table => "to segment",
        Some(table) if table.plain_segments == 0 => "for strandline.table.json",
        Some(_) if is_estimated(status) => "to its configured format",
        _ => "to parquet",
    };
    let about = if is_estimated(status) { "about " } else { "" };
    let segments = counted(status.segments as usize, "segment");
    let pause = pause(status);
    (left > 0)
        .then(|| format!("conversion of {topic} {goal}: {about}{left} of {segments} left{pause}"))
}

/// At most two lines for all topics.
pub(super) fn totals(tables: &[TableStatus]) -> Vec<String> {
    let mut lines = Vec::new();
    let count = tables.iter().filter(|status| status.has_table).count();
    if count > 0 {
        let summaries = || tables.iter().filter_map(|status| status.table.as_ref());
        let file_bytes = summaries().map(|table| table.file_bytes).sum();
        let segment_bytes = summaries().map(|table| table.segment_bytes).sum();
        lines.push(format!(
            "tables:    {} in {}{}",
            HumanBytes(file_bytes),
            counted(count, "table"),
            ratio(segment_bytes, file_bytes)
        ));
    }
    let outdated = tables.iter().filter(|status| status.is_outdated).count();
    if let Some(line) = lines.last_mut().filter(|_| outdated > 0) {
        line.push_str(&format!("; {outdated} without the latest changes"));
    }
    let unchecked = tables.iter().filter(|status| status.is_unchecked).count();
    if let Some(line) = lines.last_mut().filter(|_| unchecked > 0) {
        line.push_str(&format!("; {unchecked} not checked for lack of time"));
    }
    let converting = || {
        tables
            .iter()
            .filter(|status| status.unconverted_segments > 0)
    };
    if let left @ 1.. = converting()
        .map(|status| status.unconverted_segments)
        .sum::<u64>()
    {
        let topics: Vec<_> = converting().map(|status| status.topic.clone()).collect();
        let topics = some_of(topics.into_iter());
        let segments = counted(left as usize, "segment");
        let about = if converting().any(is_estimated) {
            "about "
        } else {
            ""
        };
        lines.push(format!("to convert: {about}{segments} of {topics}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conversion_is_an_estimate_while_the_table_is_older_than_the_segments() {
        let mut status = TableStatus {
            topic: "t".into(),
            has_table: true,
            segments: 9,
            parquet_segments: 9,
            unconverted_segments: 4,
            ..TableStatus::default()
        };
        status.table.get_or_insert_default().plain_segments = 4;
        let line = "conversion of t to parquet: 4 of 9 segments left";
        assert_eq!(conversion(&status).as_deref(), Some(line));

        status.is_outdated = true;
        let line = "conversion of t to its configured format: about 4 of 9 segments left";
        assert_eq!(conversion(&status).as_deref(), Some(line));
        assert_eq!(totals(&[status])[1], "to convert: about 4 segments of t");
    }
}
