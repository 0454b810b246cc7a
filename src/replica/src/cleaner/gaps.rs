//! Cleans the logs of replicas that wait to join the ISR, before all other logs.
//! `partition/gaps.rs` gives the reason.

use std::collections::VecDeque;
use std::sync::Arc;

use strandline_log::{Cleaner, CleaningPlan, LogError, PartitionLog, plan_cleaning_below};
use strandline_node::runtime::clock::now_ms;
use strandline_types::sync::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::LogCleaner;
use super::round::{Outcome, clean, pace};
use super::{DueRound, cleanable, confirm_metadata, rules};
use crate::partition::Partition;

/// Replicas with gaps, each once, in the order in which they came.
#[derive(Default)]
pub(super) struct GapQueue {
    queue: Mutex<VecDeque<Arc<Partition>>>,
    pub added: Notify,
}

impl GapQueue {
    pub fn add(&self, partition: &Arc<Partition>) {
        let mut queue = self.queue.lock();
        if !queue.iter().any(|known| known.key() == partition.key()) {
            queue.push_back(partition.clone());
            self.added.notify_one();
        }
    }

    pub fn next(&self) -> Option<Arc<Partition>> {
        self.queue.lock().pop_front()
    }
}

/// The next step towards a log without gaps.
enum Step {
    /// Also if the remaining gaps are in remote segments, which are compacted separately.
    HasNone,
    Clean(DueRound),
    /// A transaction is open as far as this replica knows. Its leader has cleaned behind it, so it
    /// is over.
    FetchFirst,
}

/// Cleans a log up to its last gap. Where that fails, the replica waits no longer.
pub(super) async fn close_gaps(
    cleaning: &Arc<LogCleaner>,
    partition: Arc<Partition>,
    memory_bytes: usize,
    stop: CancellationToken,
) {
    while partition.gaps.are_open() && partition.moving().is_none() {
        if !partition.config().cleanup_policy.compact {
            return partition.gaps.close();
        }
        let sealing = partition.run(|owned| owned.change_log(PartitionLog::seal_active));
        let Ok(Ok(())) = sealing.await else {
            return;
        };
        let planning = {
            let (cleaning, partition, stop) = (cleaning.clone(), partition.clone(), stop.clone());
            let threads = cleaning.threads.handle().clone();
            threads.spawn_blocking(move || next_step(&cleaning, partition, &stop))
        };
        let step = planning.await;
        if stop.is_cancelled() {
            return;
        }
        let due = match step {
            Ok(Ok(Step::Clean(due))) => due,
            Ok(Ok(Step::FetchFirst)) => return partition.gaps.close_after_next_fetch(),
            // With an error, the partition has gone, or its owner gets the error when it reads the
            // log itself.
            Ok(Ok(Step::HasNone) | Err(_)) | Err(_) => return partition.gaps.close(),
        };
        if stop.run_until_cancelled(confirm_metadata(cleaning)).await != Some(true) {
            return;
        }
        let cleaner = Cleaner::new(memory_bytes);
        let stop = stop.clone();
        match clean(cleaning, due, cleaner, stop).await {
            // The next step finds out whether all gaps are closed.
            Outcome::Done | Outcome::Full => {}
            // The fetcher asks again.
            Outcome::Postponed => return,
            Outcome::Failed => return partition.gaps.close(),
        }
    }
}

fn next_step(
    cleaning: &LogCleaner,
    partition: Arc<Partition>,
    stop: &CancellationToken,
) -> Result<Step, LogError> {
    let rules = rules(&partition.config());
    let (scope, copied_end) = cleanable(&cleaning.node.quorum.image(), &partition);
    let view = partition.view().behind_copies(copied_end)?;
    let cleaned = partition.cleaned.get(scope);
    let mut pace = |bytes: u64| pace(cleaning, stop, bytes);
    let Some(end_offset) = view.last_gap(cleaned.unwrap_or(0), &mut pace)? else {
        return Ok(Step::HasNone);
    };
    let log = view.to_clean(cleaned, &rules)?;
    let plan = plan_cleaning_below(&log, &rules, end_offset, now_ms());
    Ok(plan.map_or(Step::FetchFirst, |plan| {
        // The replica waits, so the others are not asked how far they have cleaned.
        let plan = CleaningPlan {
            removal_limit: 0,
            ..plan
        };
        Step::Clean(DueRound {
            partition,
            rules,
            plan,
            scope,
            expired_offset: None,
        })
    }))
}
