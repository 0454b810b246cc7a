//! Runs the background tasks of a process, and stops them.
//!
//! A [`Task`] is work that recurs. The runner decides whether this broker does it, retries and logs
//! its failures, and counts its results. A loop that serves events has only a name and a stop.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use strandline_net::Backoff;
use strandline_types::LogWindow;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::Node;
use crate::runtime::stop;

/// A task logs one failure in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The brokers that run a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    EveryBroker,
    /// `ClusterImage::first_active_broker`. Two brokers may run the task while their images differ.
    FirstBroker,
}

pub trait Task: Send + 'static {
    /// The label in logs and metrics.
    const NAME: &'static str;
    const SCOPE: Scope = Scope::EveryBroker;
    /// The pause before each run, unless the task has its own [`Self::wait`].
    const INTERVAL: Duration = Duration::from_secs(1);
    /// The first and the longest pause after a failure. `None`: the next regular run is the retry.
    const BACKOFF: Option<(Duration, Duration)> = None;
    /// Whether a stop waits for the run in progress. Otherwise the run must be cancel safe.
    const DELAYS_STOP: bool = false;
    /// For a task that blocks: see [`on_own_thread`].
    const HAS_OWN_THREAD: bool = false;
    /// So many failures in a row cause no warning. `u32::MAX` for a task that logs its own.
    const QUIET_FAILURES: u32 = 0;

    type Error: Display + Send;

    /// Returns when the next run is due. Must be cancel safe.
    fn wait(&mut self, _node: &Node) -> impl Future<Output = ()> + Send {
        tokio::time::sleep(Self::INTERVAL)
    }

    /// A run that is not due is skipped, and counts as no success.
    fn is_due(&mut self, _node: &Node) -> bool {
        true
    }

    fn run(&mut self, node: &Node) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Replaces a run while another broker has the task.
    fn stand_by(&mut self) {}
}

/// The error of a run that has left a part of its work undone: a count, and the rest of the sentence.
#[derive(Debug, thiserror::Error)]
#[error("{0} {1}")]
pub struct Incomplete(usize, &'static str);

impl Incomplete {
    /// Fails unless `count` is 0.
    pub fn check(count: usize, undone: &'static str) -> Result<(), Self> {
        (count == 0).then_some(()).ok_or(Self(count, undone))
    }
}

/// Tasks run on the runtime that is current when they are added. Dropping the runner stops them.
#[derive(Default)]
pub struct TaskRunner {
    stop: CancellationToken,
    tasks: Vec<(&'static str, JoinHandle<()>)>,
}

impl TaskRunner {
    pub fn schedule<T: Task>(&mut self, node: &Arc<Node>, task: T) {
        let node = node.clone();
        self.spawn(T::NAME, |stop| {
            let work = Box::pin(async move { repeat(task, &node, &stop).await });
            if T::HAS_OWN_THREAD {
                on_own_thread(work)
            } else {
                work
            }
        });
    }

    /// Starts a loop that returns once its token is cancelled.
    pub fn spawn<F>(&mut self, name: &'static str, work: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // The box keeps one copy of tokio's task code for all loops.
        let work: BoxFuture<'static, ()> = Box::pin(work(self.stop.clone()));
        #[expect(clippy::disallowed_methods, reason = "`stop` joins it")]
        self.tasks.push((name, tokio::spawn(work)));
    }

    /// Starts cancel safe work that the stop drops.
    pub fn spawn_until_stop(&mut self, name: &'static str, work: impl Future + Send + 'static) {
        self.spawn(name, |stop| async move {
            stop.run_until_cancelled(work).await;
        });
    }

    /// Aborts the tasks that have not ended within [`stop::TASKS`].
    pub async fn stop(mut self) {
        self.stop.cancel();
        stop::join_named(std::mem::take(&mut self.tasks)).await;
    }
}

impl Drop for TaskRunner {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Runs `work` on one blocking thread of the current runtime, until the result is dropped.
///
/// On a worker, each `block_in_place` moves the other tasks to another thread. glibc has an arena
/// for each thread, and each arena grows to the peak of those tasks. Each await would also wait for
/// all other tasks, of which there is one for each partition.
pub fn on_own_thread(work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(async {
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        let runtime = Handle::current();
        let running = tokio::task::spawn_blocking(move || {
            runtime.block_on(async {
                tokio::select! {
                    // The timers of a runtime that has ended must not be polled.
                    biased;
                    () = dropped.cancelled() => {}
                    () = work => {}
                }
            });
        });
        if let Err(Ok(panic)) = running.await.map_err(JoinError::try_into_panic) {
            std::panic::resume_unwind(panic);
        }
    })
}

/// Runs a task without a runner, until `stop`.
pub async fn repeat<T: Task>(mut task: T, node: &Node, stop: &CancellationToken) {
    let counters = node.metrics.task(T::NAME);
    let mut backoff = T::BACKOFF.map(|(first, longest)| Backoff::new(first, longest));
    let mut warnings = LogWindow::new(1, WARNING_INTERVAL);
    let mut retry_pause = None;
    let mut failures = 0_u32;
    loop {
        let waited = match retry_pause.take() {
            Some(pause) => stop.run_until_cancelled(tokio::time::sleep(pause)).await,
            None => stop.run_until_cancelled(task.wait(node)).await,
        };
        if waited.is_none() {
            return;
        }
        if T::SCOPE == Scope::FirstBroker && !node.is_first_broker() {
            task.stand_by();
            continue;
        }
        if !task.is_due(node) {
            continue;
        }
        let result = tokio::select! {
            result = task.run(node) => result,
            () = stop.cancelled(), if !T::DELAYS_STOP => return,
        };
        counters.note(&result);
        match result {
            Ok(()) => {
                backoff.iter_mut().for_each(Backoff::reset);
                failures = 0;
            }
            Err(error) => {
                retry_pause = backoff.as_mut().map(Backoff::next_pause);
                failures = failures.saturating_add(1);
                if failures > T::QUIET_FAILURES
                    && let Some(line) = warnings.admit(Instant::now())
                {
                    tracing::warn!(task = T::NAME, %error, suppressed = line.left_out, "a background task failed and is retried");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_every_task_and_so_does_a_drop() {
        let alive = Arc::new(());
        let hold = || {
            let held = alive.clone();
            async move {
                std::future::pending::<()>().await;
                drop(held);
            }
        };
        let mut stopped = TaskRunner::default();
        stopped.spawn("ignores its token", |_| hold());
        stopped.stop().await;
        TaskRunner::default().spawn_until_stop("is dropped", hold());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(Arc::strong_count(&alive), 1);
    }
}
