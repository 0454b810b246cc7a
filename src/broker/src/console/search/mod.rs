//! The record browser: reads partitions in turns, within a budget of bytes and seconds.
//!
//! The broker keeps no state between searches. A response has the offset ranges that are left, and
//! a request with these ranges continues without a gap or a repeat.

mod comparison;
mod decoder;
mod fetch;
mod filter;
mod merge;
mod pattern;
mod preview;
mod scan;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::json;
use strandline_node::limits::fair_slots::FairSlots;
use strandline_security::authorizer::Resource;
use strandline_types::TopicPartition;
use strandline_types::acl::AclOperation;
use strandline_wire::special_timestamp::LATEST;
use uuid::Uuid;

use self::decoder::{Decoder, Formats};
use self::fetch::record_bytes;
use self::filter::{Filter, FilterQuery};
use self::merge::{Direction, Merge, UnreadRange};
use self::scan::Scanner;
use super::offsets::{Isolation, Seek, partitions_of};
use super::registry::Schemas;
use super::warnings::Warnings;
use super::{ConsoleError, Reply, SchemaCache, UserClient};

const MAX_RECORDS: u64 = 500;
const MAX_BYTES: u64 = 1 << 30;
const MAX_SECONDS: u64 = 60;
/// The keys, values and headers of one response. Each record has an equal share.
const SHOWN_BYTES: u64 = 4 << 20;
const MAX_FETCH_BYTES: u64 = 1 << 20;
/// Of one partition in a fetch.
const MIN_READ_BYTES: u64 = 16 << 10;

/// Each search may use a core, and the memory of one decompressed record. One user may run half of them.
static SEARCHES: LazyLock<FairSlots> = LazyLock::new(|| FairSlots::new(4, 2));

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Search {
    topic: String,
    /// Offsets mean nothing in a successor with the same name.
    topic_id: Option<Uuid>,
    partition: Option<i32>,
    direction: Direction,
    /// `None` is the end at which `direction` begins.
    from: Option<Seek>,
    /// Reads only these offsets.
    ranges: Option<Vec<UnreadRange>>,
    filter: Option<FilterQuery>,
    #[serde(default)]
    formats: Formats,
    #[serde(default)]
    isolation: Isolation,
    limit: u64,
    max_bytes: u64,
    max_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Stop {
    End,
    Limit,
    Bytes,
    Time,
    /// A partition could not be read.
    Error,
}

impl Search {
    fn validate(&self) -> Result<(), ConsoleError> {
        for (name, value, most) in [
            ("limit", self.limit, MAX_RECORDS),
            ("max_bytes", self.max_bytes, MAX_BYTES),
            ("max_seconds", self.max_seconds, MAX_SECONDS),
        ] {
            if !(1..=most).contains(&value) {
                return Err(ConsoleError::Invalid(format!(
                    "{name} must be between 1 and {most}"
                )));
            }
        }
        Ok(())
    }
}

impl UserClient {
    pub async fn search(self, mut search: Search, schemas: SchemaCache) -> Reply {
        self.require(AclOperation::Read, Resource::topic(&search.topic))?;
        let topic = self.same_topic(&search.topic, search.topic_id)?;
        let mut warnings = Warnings::default();
        search.validate()?;
        let mut scanner = Scanner {
            decoder: Decoder::new(&topic.name, search.formats, Schemas::of(&self, schemas)),
            filter: search
                .filter
                .take()
                .map(|query| Filter::new(query, search.formats.dates))
                .transpose()?,
            direction: search.direction,
            limit: search.limit as usize,
            shown_bytes: SHOWN_BYTES.checked_div(search.limit).unwrap_or(0) as usize,
            began: Instant::now(),
            budget: Duration::from_secs(search.max_seconds),
        };
        let late = |what: &str| {
            ConsoleError::Unavailable(format!(
                "the time budget ended while the search waited for {what}"
            ))
        };
        let permit =
            tokio::time::timeout(scanner.time_left(), SEARCHES.take(self.peer.user())).await;
        let mut permit = permit.map_err(|_| late("other searches"))?;

        let partitions = partitions_of(&topic, search.partition)?;
        let from = search.from.unwrap_or(match search.direction {
            Direction::Forward => Seek::Earliest,
            Direction::Backward => Seek::Latest,
        });
        let seeking = async {
            // First, so that a record that arrives in between does not count as unstable.
            let uncommitted = Isolation::ReadUncommitted;
            let ends = self
                .list_offsets(&partitions, LATEST, uncommitted, &mut warnings)
                .await;
            let reached = ends.keys().cloned().collect();
            let positions = self.seek(&reached, from, search.isolation, &mut warnings);
            (ends, positions.await)
        };
        let sought = tokio::time::timeout(scanner.time_left(), seeking).await;
        let (high_watermarks, positions) = sought.map_err(|_| late("the leaders' offsets"))?;
        let unstable = positions
            .iter()
            .filter_map(|(p, at)| Some((high_watermarks.get(p)? - at.log_end).max(0)));
        let unstable_offsets: i64 = unstable.sum();
        let whole = positions.keys().map(|p| UnreadRange::whole(p.partition));
        let ranges = search.ranges.take().unwrap_or_else(|| whole.collect());
        let mut merge = Merge::new(search.direction, scanner.limit);
        let mut deleted_offsets: i64 = 0;
        for range in ranges {
            let position = positions.get(&TopicPartition::new(topic.name.clone(), range.partition));
            let readable = position.map(|at| match search.direction {
                Direction::Forward => at.offset..at.log_end,
                Direction::Backward => at.log_start..at.offset,
            });
            let deleted = position.map_or(0, |at| range.deleted_before(at.log_start));
            deleted_offsets = deleted_offsets.saturating_add(deleted);
            merge.add(range, readable);
        }

        // Half of the budget suffices for a first look at every partition.
        let share = (search.max_bytes / 2)
            .checked_div(merge.open_ranges() as u64)
            .unwrap_or(0)
            .clamp(MIN_READ_BYTES, MAX_FETCH_BYTES);
        let mut scanned_bytes = 0;
        let mut scanned_records = 0;
        let mut has_failed = positions.len() < partitions.len();
        let mut is_throttled = false;
        // While one response is scanned, other partitions are fetched.
        let mut unscanned = None;
        let stop = loop {
            let bytes_left = search.max_bytes.saturating_sub(scanned_bytes);
            let time_left = scanner.time_left();
            let stop = match merge.wants_reads() {
                false if has_failed => Some(Stop::Error),
                false if merge.is_exhausted() => Some(Stop::End),
                false => Some(Stop::Limit),
                true if bytes_left == 0 => Some(Stop::Bytes),
                true if time_left.is_zero() => Some(Stop::Time),
                true => None,
            };
            let room = bytes_left.min(MAX_FETCH_BYTES);
            let count = match stop {
                Some(stop) if unscanned.is_none() => break stop,
                Some(_) => 0,
                None => room.checked_div(share).unwrap_or(0).max(1),
            };
            let image = self.image();
            let states = image.topic_by_id(topic.id).map(|topic| &topic.partitions);
            let reads = merge.next_reads(count as usize, share.min(room), |partition| {
                states?.get(&partition)?.leader
            });
            let (scanned_reads, responses): (Vec<_>, Vec<_>) = unscanned.take().unwrap_or_default();
            // The permit stays with the thread, which outlives a cancelled request.
            let scanning = tokio::task::spawn_blocking(move || {
                let progress = scanner.scan_all(&mut merge, &scanned_reads, &responses);
                (progress, scanner, merge, permit)
            });
            let mut is_late = false;
            if !reads.is_empty() {
                let fetching = self.fetch(&topic, search.isolation, &reads, &mut is_throttled);
                match tokio::time::timeout(time_left, fetching).await {
                    Err(_) => is_late = true,
                    Ok(Ok(fetched)) => {
                        scanned_bytes += fetched.iter().map(record_bytes).sum::<u64>();
                        unscanned = Some((reads, fetched));
                    }
                    Ok(Err(error)) => {
                        for read in reads {
                            warnings.add(format!("{}-{}: {error}", topic.name, read.partition));
                        }
                        has_failed = true;
                    }
                }
            }
            let progress;
            (progress, scanner, merge, permit) = scanning
                .await
                .map_err(|error| ConsoleError::Unavailable(error.to_string()))?;
            scanned_records += progress.records;
            for (partition, error) in progress.failures {
                warnings.add(format!("{}-{partition}: {error}", topic.name));
                has_failed = true;
            }
            if is_late {
                break Stop::Time;
            }
        };
        let (records, ranges) = merge.finish();
        let logs = positions.iter().map(
            |(p, at)| json!({"partition": p.partition, "start": at.log_start, "end": at.log_end}),
        );
        Ok(json!({
            "topic_id": topic.id.0,
            "records": records,
            "ranges": ranges,
            "logs": logs.collect::<Vec<_>>(),
            "stop": stop,
            "undecoded": scanner.filter.as_ref().and_then(Filter::undecoded),
            "missed_path": scanner.filter.as_ref().is_some_and(Filter::has_missed_path),
            "resend_denial": self.denial_on_any_topic(AclOperation::Write),
            "unstable_offsets": unstable_offsets,
            "deleted_offsets": deleted_offsets,
            "throttled": is_throttled,
            "scanned_bytes": scanned_bytes,
            "scanned_records": scanned_records,
            "elapsed_ms": scanner.began.elapsed().as_millis() as u64,
            "warnings": warnings,
        }))
    }
}
