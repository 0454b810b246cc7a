//! One round over one log, on a thread that may block.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use strandline_log::{Cleaned, CleanedGroup, Cleaner, CleaningRound, LogError};
use strandline_node::runtime::clock::now_ms;
use strandline_types::Offset;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::LogCleaner;

use super::{DueRound, cleanable};
use crate::partition::{CleaningScope, Partition, PartitionError};

/// A throttled round checks at this interval whether the broker stops.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The deadline for the flush of a round's log, and the interval at which the round checks it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
const FLUSH_POLL: Duration = Duration::from_millis(5);

/// How a round ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The keys did not fit into the memory: another round should follow at once.
    Full,
    /// The log has changed meanwhile, is being uploaded or was removed; the disk is full; or the
    /// broker stops.
    Postponed,
    /// The log counts as uncleanable for a while.
    Failed,
}

/// Cleans a log.
pub(super) async fn clean(
    cleaning: &Arc<LogCleaner>,
    due: DueRound,
    mut cleaner: Cleaner,
    stop: CancellationToken,
) -> Outcome {
    let DueRound {
        partition,
        rules,
        plan,
        scope,
        ..
    } = due;
    // The plan may have waited for other rounds.
    let config = partition.config();
    if !config.cleanup_policy.compact || super::rules(&config) != rules {
        return Outcome::Postponed;
    }
    let Some(_claim) = cleaning.claim(&partition) else {
        return Outcome::Postponed;
    };
    if !partition.has_space_to_clean() {
        return Outcome::Postponed;
    }
    // Since the plan, copies may have been made, or tiered storage switched on or off.
    let image = cleaning.node.quorum.image();
    let remote = image.compaction(partition.id());
    let follows_remote = plan.stays_from <= remote.cleaned_offset.max(plan.first_dirty_offset)
        && plan.removal_limit <= remote.removed_offset;
    let copied_end = match cleanable(&image, &partition) {
        (scope_now, copied_end) if scope_now == scope => copied_end,
        (CleaningScope::BehindCopies, _) if follows_remote => 0,
        _ => return Outcome::Postponed,
    };
    drop(image);
    // Producers and records of one moment: the last batch of each producer stays.
    let taken = partition.run(|owned| {
        owned.flush_until = owned.log().high_watermark();
        let log = owned.log();
        (log.view(), log.producers().last_batches(), log.cuts())
    });
    let Ok((view, producers, truncations)) = taken.await else {
        return Outcome::Postponed;
    };
    let flushing = is_flushed(&partition, view.high_watermark);
    if stop.run_until_cancelled(flushing).await != Some(true) {
        return Outcome::Postponed;
    }
    // The remote segments may still have the values, so `delete.retention.ms` has not begun.
    if scope == CleaningScope::BehindCopies {
        cleaner.defer_delete_horizons();
    }
    let (shared, replica) = (cleaning.clone(), partition.clone());
    let threads = cleaning.threads.handle();
    let working = threads.spawn_blocking(move || {
        let view = view.behind_copies(copied_end)?;
        // A truncation since the plan may have taken the clean part back.
        let clean_below = replica.cleaned.get(scope).unwrap_or(0);
        if plan.first_dirty_offset > clean_below.max(view.log_start_offset) {
            return Ok(None);
        }
        let round = CleaningRound {
            view: &view,
            producers: &producers,
            plan: &plan,
            rules: &rules,
            now_ms: now_ms(),
        };
        let mut has_space = true;
        let mut pace = |bytes: u64| {
            has_space = replica.has_space_to_clean();
            if !has_space {
                return ControlFlow::Break(());
            }
            pace(&shared, &stop, bytes)
        };
        let mut replace = |group| replace(&replica, group);
        let ended = cleaner.clean(&round, &mut pace, &mut replace);
        if let Ok(Some(_)) = ended {
            let horizons = (scope == CleaningScope::Whole).then(|| cleaner.delete_horizons().clone());
            *replica.cleaned.horizons() = horizons;
        }
        if !has_space {
            // The next round would fill the disk again.
            shared.mark_uncleanable(&replica);
            tracing::error!(partition = %replica.topic_partition, "the disk has no space to clean a log (strandline.log.dir.reserved.bytes)");
        }
        ended
    });
    let name = &partition.topic_partition;
    match working.await {
        Ok(Ok(Some(Cleaned {
            end_offset,
            map_was_full,
            keys,
        }))) => {
            if !note_progress(&partition, truncations, scope, end_offset).await {
                return Outcome::Postponed;
            }
            cleaning.rounds.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(partition = %name, end_offset, keys, map_was_full, "a log was cleaned");
            if map_was_full {
                Outcome::Full
            } else {
                Outcome::Done
            }
        }
        Ok(Ok(None)) => Outcome::Postponed,
        Ok(Err(error)) if error.is_not_found() => Outcome::Postponed,
        Ok(Err(error)) => {
            partition.report(&error);
            cleaning.mark_uncleanable(&partition);
            tracing::error!(partition = %name, %error, "a log cannot be cleaned; it grows until it can");
            Outcome::Failed
        }
        Err(error) => {
            cleaning.mark_uncleanable(&partition);
            tracing::error!(partition = %name, %error, "the cleaning task of a log has exited");
            Outcome::Failed
        }
    }
}

/// Waits for the flush of the records and markers by which a round decides. Where `flush.messages`
/// is above 1, a power loss would otherwise take the newest value of a key after the round has
/// removed the value before it.
async fn is_flushed(partition: &Partition, end_offset: Offset) -> bool {
    let began = Instant::now();
    loop {
        let view = partition.view();
        if view.flushed_offset >= end_offset {
            return true;
        }
        let is_truncated = view.log_end_offset < end_offset;
        if is_truncated || partition.is_offline() || began.elapsed() > FLUSH_TIMEOUT {
            return false;
        }
        tokio::time::sleep(FLUSH_POLL).await;
    }
}

/// Moves the end of the clean part, unless the log was truncated during the round: other records
/// may lie there now.
async fn note_progress(
    partition: &Partition,
    truncations: u64,
    scope: CleaningScope,
    end_offset: Offset,
) -> bool {
    let noted = partition.run(move |owned| {
        let is_same = owned.log().cuts() == truncations;
        if is_same {
            owned
                .handle
                .cleaned
                .note_round(scope, end_offset, Instant::now());
        }
        is_same
    });
    noted.await.unwrap_or(false)
}

/// Counts bytes that were read or written, and sleeps as long as
/// `log.cleaner.io.max.bytes.per.second` requires.
pub(super) fn pace(cleaning: &LogCleaner, stop: &CancellationToken, bytes: u64) -> ControlFlow<()> {
    cleaning
        .read_and_written
        .fetch_add(bytes, Ordering::Relaxed);
    cleaning
        .throttle
        .spend(usize::try_from(bytes).unwrap_or(usize::MAX));
    loop {
        if stop.is_cancelled() {
            return ControlFlow::Break(());
        }
        match cleaning.throttle.wait(Instant::now()) {
            Some(wait) => std::thread::sleep(wait.min(MAX_SLEEP)),
            None => return ControlFlow::Continue(()),
        }
    }
}

/// Has the replica swap in the cleaned segments.
fn replace(partition: &Partition, group: CleanedGroup) -> Result<bool, LogError> {
    let replacing = partition.run(|owned| owned.change_log(|log| log.replace_cleaned(group)));
    let replaced = Handle::current().block_on(replacing);
    partition.cleaned.note_replacement();
    match replaced {
        Ok(replaced) => replaced,
        // The partition is not here any more.
        Err(PartitionError::Gone | PartitionError::Refused { .. }) => Ok(false),
    }
}
