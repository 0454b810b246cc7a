//! Why a leader's oldest segments are not uploaded or deleted yet. Each reason comes from the
//! function that makes the decision.

use strandline_types::{Offset, TimestampMs};

use super::retention::{local_start, remote_start, trim};
use super::uploads::{Uploads, cleaned_end};
use super::{Observation, Progress};

const NOT_OWNED: &str =
    "The broker does not use its bucket prefix now; `strandline tier status` has the reason.";

/// Sentences for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// The first offset without a committed copy.
    pub uploaded_until: Offset,
    pub upload: String,
    /// `None` if the topic is not tiered.
    pub local_deletion: Option<String>,
    pub deletion: String,
}

impl Explanation {
    pub fn of(seen: &Observation, now: TimestampMs) -> Self {
        Self {
            uploaded_until: seen.first_uncopied_offset(),
            upload: upload(seen, now),
            local_deletion: seen.is_tiered().then(|| local_deletion(seen, now)),
            deletion: deletion(seen, now),
        }
    }
}

fn upload(seen: &Observation, now: TimestampMs) -> String {
    let (replica, rules, from) = (&seen.replica, &seen.rules, seen.first_uncopied_offset());
    if !seen.is_tiered() {
        return "The topic has remote.storage.enable=false.".into();
    } else if rules.copy_disabled {
        return "The topic has remote.log.copy.disable=true.".into();
    } else if !seen.owns_prefix {
        return NOT_OWNED.into();
    }
    let Some(next) = seen.segments().into_iter().find(|s| s.end_offset > from) else {
        return format!(
            "Segment {} is active, and is uploaded after it rolls (segment.bytes, segment.ms).",
            replica.active_base_offset
        );
    };
    let reason = if !Uploads::default().next_segments(seen, now).is_empty() {
        "is due: its upload is in flight, or waits for the next pass (remote.log.manager.task.interval.ms) or bundle".into()
    } else if next.end_offset > replica.high_watermark {
        format!(
            "waits for the in-sync replicas: the high watermark is {}",
            replica.high_watermark
        )
    } else if next.end_offset > replica.stable_offset {
        format!(
            "waits for the open transaction at offset {}",
            replica.stable_offset
        )
    } else if next.end_offset > cleaned_end(seen, from.saturating_sub(1), now) {
        "waits for the log cleaner to compact it, for at most an hour".into()
    } else {
        format!(
            "waits for remote.copy.lag.ms={} or remote.copy.lag.bytes={}",
            rules.copy_lag_ms, rules.copy_lag_bytes
        )
    };
    format!("Segment {} {reason}.", next.base_offset)
}

fn local_deletion(seen: &Observation, now: TimestampMs) -> String {
    let Some(oldest) = seen.replica.sealed.first().map(|sealed| sealed.segment) else {
        return "Only the active segment is local.".into();
    };
    if !seen.owns_prefix {
        return NOT_OWNED.into();
    }
    let reason = match trim(seen, &Progress::default(), now) {
        Ok(Some(_)) => "is due, and leaves the disk in the next pass".into(),
        Err(error) => format!("stays: {error}"),
        Ok(None) if oldest.end_offset > seen.first_uncopied_offset() => {
            "stays until its upload is committed".into()
        }
        Ok(None) => format!(
            "is uploaded, and stays {}",
            within(
                "local.retention",
                seen.rules.local_retention_ms,
                seen.rules.local_retention_bytes
            )
        ),
    };
    format!("Segment {} {reason}.", oldest.base_offset)
}

fn deletion(seen: &Observation, now: TimestampMs) -> String {
    let (rules, start) = (&seen.rules, seen.replica.log_start_offset);
    if seen.image.recovery().pauses_retention() {
        return "Retention is paused after a restore, until `strandline tier restore --finish`."
            .into();
    } else if seen.is_tiered() && !seen.owns_prefix {
        return NOT_OWNED.into();
    } else if seen.cleaning.is_some() && rules.retention_ms < 0 && rules.retention_bytes < 0 {
        return "Only compaction removes records (cleanup.policy).".into();
    }
    let is_due = if seen.remote().covered_until(start) > start {
        // A manifest page is read only if one of its segments has expired.
        !matches!(remote_start(seen, &Progress::default(), now), Ok(Ok(None)))
    } else {
        local_start(seen, now).is_some()
    };
    if is_due {
        "The oldest segment has expired, and the next retention check deletes it.".into()
    } else {
        format!(
            "The oldest segment stays {}.",
            within("retention", rules.retention_ms, rules.retention_bytes)
        )
    }
}

fn within(prefix: &str, ms: i64, bytes: i64) -> String {
    let age = format!("its newest record is older than {prefix}.ms={ms}");
    let size = format!("the newer segments fill {prefix}.bytes={bytes}");
    match (ms >= 0, bytes >= 0) {
        (true, true) => format!("until {age}, or {size}"),
        (true, false) => format!("until {age}"),
        (false, true) => format!("until {size}"),
        (false, false) => format!("because {prefix}.ms and {prefix}.bytes are unlimited"),
    }
}
