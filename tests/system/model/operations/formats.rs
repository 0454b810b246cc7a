//! Switches of `strandline.remote.format`, which no reader may notice, and the checks of the Iceberg tables.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use serde_json::Value;
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::EARLIEST;

use super::Worker;
use crate::client::{Client, Unavailable, payload, record_id, tolerate};
use crate::history::now_ms;
use crate::layout::{LOGS, name_of, partition_of, topic_of};
use crate::model::Isolation::ReadCommitted;
use crate::model::{Content, Fetched, FetchedRecord, TopicId};
use crate::run::Run;
use crate::table::{Row, property, rows_of};
use crate::violation::Rule;

const FORMAT: &str = "strandline.remote.format";

impl Worker<'_> {
    pub(super) fn switch_format(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.choose_format(topic)
    }

    pub fn choose_format(&mut self, topic: TopicId) -> Result<()> {
        let is_parquet = self.rng.random_bool(0.6);
        let format = if is_parquet { "parquet" } else { "segment" };
        self.event(format!("format t{topic}: {format}"));
        for log in (0..LOGS).filter(|log| is_parquet && topic_of(*log) == topic_of(topic)) {
            self.run.model().permit_parquet(log);
        }
        // Only a tiered topic takes the format.
        let set = self.client.set_topic_setting(topic, FORMAT, format);
        tolerate(set, &[ErrorCode::InvalidConfig]).map(drop)
    }

    /// The table has what a `read_committed` fetch returns, except for the offsets that it names as
    /// missing. Conversions end, unless the topic's settings forbid them.
    pub fn audit_table(&mut self, topic: TopicId) -> Result<()> {
        if !self.run.has_tables {
            return Ok(());
        }
        let (run, settings) = (self.run, self.settings(topic));
        let may_lack = settings.read_only_tier || settings.retention.bytes.is_some();
        self.client
            .retry(&format!("the table of t{topic}"), |client| {
                let before = run.model().before(topic);
                let Some(table) = read_table(run, client, topic, may_lack)? else {
                    return Ok(());
                };
                // Retention may have gone on since the table was written.
                let (start, _) = client.list_offset(topic, EARLIEST, ReadCommitted)?;
                for offsets in table.covered {
                    let offsets = offsets.start.max(start)..offsets.end.max(start);
                    let mut records = Vec::new();
                    for Row { record, .. } in &table.rows {
                        if offsets.contains(&record.offset) {
                            records.push(FetchedRecord {
                                offset: record.offset,
                                content: Content::Visible(
                                    record_id(record)?,
                                    payload(record.clone()),
                                ),
                            });
                        }
                    }
                    if !records.is_empty() {
                        run.count("(tables compared with the model)");
                    }
                    let fetched = Fetched {
                        isolation: ReadCommitted,
                        fetch_offset: offsets.start,
                        next_offset: offsets.end,
                        log_start_offset: start,
                        records,
                    };
                    match run.model().check_search(before, &fetched, now_ms()) {
                        // A table follows a compaction after its interval.
                        Err(late) if late.rule == Rule::DeletedKeyReturned => {
                            return Err(Unavailable(late.detail).into());
                        }
                        checked => checked.context("in the table")?,
                    }
                }
                Ok(())
            })
    }
}

/// The part of a table that belongs to one partition.
struct Table {
    rows: Vec<Row>,
    /// The offsets that the table claims to have.
    covered: Vec<Range<i64>>,
}

/// `None` for a topic without a table.
fn read_table(
    run: &Run,
    client: &mut Client<'_>,
    topic: TopicId,
    may_lack: bool,
) -> Result<Option<Table>> {
    let name = name_of(topic);
    let statuses = client.call_route("GET", "/tier/tables")?;
    let mut statuses = statuses.as_array().into_iter().flatten();
    let status = statuses.find(|status| status["topic"] == *name);
    let Some(status) = status.filter(|status| !may_lack || status["has_table"] == true) else {
        return Ok(None);
    };
    let location = status["location"].as_str();
    let location = location.ok_or_else(|| Unavailable(status.to_string()))?;
    let store = &run.cluster.store.server;
    let get = |url: &str| store.object(url.strip_prefix("s3://")?);
    let metadata = get(&format!("{location}/metadata/version-hint.text")).and_then(|hint| {
        let version = String::from_utf8_lossy(&hint);
        let file = get(&format!("{location}/metadata/v{version}.metadata.json"))?;
        serde_json::from_slice::<Value>(&file).ok()
    });
    let metadata = metadata.ok_or_else(|| Unavailable(format!("{location} has no version")))?;
    let partition = partition_of(topic);
    let offset = |value: &Value| value.as_i64().unwrap_or(0);
    let missing = property(&metadata, "strandline.missing-offsets");
    let mut covered = Vec::new();
    let mut start = 0;
    for range in missing.as_array().into_iter().flatten() {
        if range["partition"] == partition {
            ensure!(may_lack, Unavailable(range.to_string()));
            covered.push(start..offset(&range["start_offset"]));
            start = offset(&range["end_offset"]);
        }
    }
    let ends = property(&metadata, "strandline.end-offsets");
    covered.push(start..offset(&ends[partition.to_string()]));
    let mut rows = rows_of(&metadata, get).map_err(Unavailable)?;
    rows.retain(|row| row.partition == partition);
    Ok(Some(Table { rows, covered }))
}
