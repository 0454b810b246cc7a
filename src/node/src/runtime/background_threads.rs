//! Runtimes for work that may take long: the cold tier and the log cleaner. Their threads have a lower priority than those that serve
//! hot traffic.
//!
//! A catch-up of many gigabytes checks and moves chunks of megabytes, and so does the cleaning of a log. On the threads that
//! answer producers, each chunk would cause a pause, and where processors are scarce the work would take half of them.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of these threads: about a ninth of the weight of a thread at 0 when both want the processor.
const NICE: i32 = 10;

/// A runtime; dropping it ends its tasks without waiting for them.
pub struct BackgroundThreads(Option<Runtime>);

impl BackgroundThreads {
    /// Starts threads with that name: `workers` for tasks, and up to `blocking` more while tasks read and write files.
    pub fn start(name: &str, workers: usize, blocking: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_name(name)
            .worker_threads(workers.max(1))
            .max_blocking_threads(blocking.max(1))
            .enable_all()
            .on_thread_start(|| {
                // Without it the work is merely less polite.
                if let Err(error) = strandline_platform::set_thread_nice(NICE) {
                    tracing::debug!(%error, "the priority of a thread could not be lowered");
                }
            })
            .build()?;
        Ok(Self(Some(runtime)))
    }

    pub fn handle(&self) -> &Handle {
        self.0.as_ref().expect("taken only when dropped").handle()
    }
}

impl Drop for BackgroundThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
