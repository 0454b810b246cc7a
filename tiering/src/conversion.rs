//! Chooses the remote segments that are rewritten because of their format. Pure.
//!
//! Only segments outside manifest pages are chosen, so the caller expands a page first.

use strandline_metadata::RemoteLogImage;
use strandline_types::{RemoteFormat, RemoteLogSegmentMetadata, TimestampMs};

use crate::bundle::BundleRules;

/// A smaller Parquet file is merged with its neighbours.
const SMALL_BYTES: u64 = 8 << 20;
/// The stored bytes of the inputs of one rewrite, unless it has only one input.
const MAX_INPUT_BYTES: u64 = 64 << 20;
/// The same after their decoding. A plain segment has positions of 32 bits.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;

pub type Inputs = Vec<RemoteLogSegmentMetadata>;

/// Whether a segment must be converted.
pub fn has_other_format(segment: &RemoteLogSegmentMetadata, wanted: RemoteFormat) -> bool {
    !segment.is_gap() && segment.page().is_none() && segment.id.format() != wanted
}

/// The inputs of the conversions, oldest first. Small neighbours become one segment, unless `rules` is
/// `None`. Segments that have expired are left alone.
pub fn plan_conversions(
    log: &RemoteLogImage,
    wanted: RemoteFormat,
    rules: Option<&BundleRules>,
) -> Vec<Inputs> {
    let group_of = |segment: &_| has_other_format(segment, wanted).then_some(());
    runs(log, rules, group_of)
}

/// The small Parquet files of each time window that has ended. The windows are those of bundles, so a
/// record is rewritten a few times at most.
pub fn plan_parquet_merges(
    log: &RemoteLogImage,
    rules: &BundleRules,
    now_ms: TimestampMs,
) -> Vec<Inputs> {
    let window_of = |segment: &RemoteLogSegmentMetadata| {
        let is_small = segment.id.format().is_parquet()
            && segment.page().is_none()
            && segment.log_bytes() < SMALL_BYTES;
        let window = rules.group.ended_window(segment.event_timestamp_ms, now_ms);
        window.filter(|_| is_small)
    };
    let mut merges = runs(log, Some(rules), window_of);
    merges.retain(|inputs| inputs.len() > 1);
    merges
}

/// Neighbours with the same group. A segment without a group is in no run.
fn runs<Group: PartialEq>(
    log: &RemoteLogImage,
    rules: Option<&BundleRules>,
    group_of: impl Fn(&RemoteLogSegmentMetadata) -> Option<Group>,
) -> Vec<Inputs> {
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    let mut runs = Vec::<Inputs>::new();
    let mut last_group = None;
    let mut bytes = 0;
    for segment in log.readable().filter(|one| one.end_offset > log_start) {
        let group = group_of(segment);
        bytes += segment.log_bytes();
        let joins = |run: &Inputs| {
            bytes <= MAX_INPUT_BYTES
                && rules.is_some_and(|rules| rules.merging.allow(run, segment, bytes))
        };
        match runs.last_mut() {
            _ if group.is_none() => {}
            Some(run) if group == last_group && joins(run) => run.push(segment.clone()),
            _ => {
                runs.push(vec![segment.clone()]);
                bytes = segment.log_bytes();
            }
        }
        last_group = group;
    }
    runs
}

/// Splits a run so that no output is too large as a plain segment. `sizes` are those of the inputs
/// as plain segments.
pub fn split_by_segment_bytes(inputs: Inputs, sizes: &[u64]) -> Vec<Inputs> {
    let mut parts = Vec::<Inputs>::new();
    let mut bytes = 0_u64;
    for (input, size) in inputs.into_iter().zip(sizes) {
        bytes = bytes.saturating_add(*size);
        match parts.last_mut() {
            Some(part) if bytes <= MAX_SEGMENT_BYTES => part.push(input),
            _ => {
                parts.push(vec![input]);
                bytes = *size;
            }
        }
    }
    parts
}

/// The bytes by which a partition would exceed `retention.bytes` after it has grown, if any. Retention
/// would then delete records because of a conversion.
pub fn excess_bytes(retained_bytes: u64, growth_bytes: u64, retention_bytes: i64) -> Option<u64> {
    let limit = u64::try_from(retention_bytes).ok()?;
    let excess = retained_bytes
        .saturating_add(growth_bytes)
        .checked_sub(limit)?;
    (growth_bytes > 0 && excess > 0).then_some(excess)
}
