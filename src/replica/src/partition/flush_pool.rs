//! Threads that flush segments in their own files, so that a log directory has several flushes in
//! flight and a large append does not hold up the journal.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

/// Flushes in flight. More of them gained nothing on the disks that were measured.
const THREADS: usize = 12;

/// A queue of jobs and the threads that take them.
pub(super) struct FlushPool<Job> {
    state: Mutex<State<Job>>,
    changed: Condvar,
}

struct State<Job> {
    /// Each partition has at most one job here.
    jobs: VecDeque<Job>,
    is_closed: bool,
    threads: Vec<JoinHandle<()>>,
}

impl<Job: Send + 'static> FlushPool<Job> {
    /// Starts the threads, which call `work` for each job until [`FlushPool::stop`].
    pub fn start(work: impl Fn(Job) + Clone + Send + 'static) -> std::io::Result<Arc<Self>> {
        let pool = Arc::new(Self {
            state: Mutex::new(State {
                jobs: VecDeque::new(),
                is_closed: false,
                threads: Vec::new(),
            }),
            changed: Condvar::new(),
        });
        for _ in 0..THREADS {
            let (shared, work) = (pool.clone(), work.clone());
            let serve = move || std::iter::from_fn(|| shared.next()).for_each(work);
            #[expect(clippy::disallowed_methods, reason = "`stop` joins it")]
            let started = std::thread::Builder::new()
                .name("flush".into())
                .spawn(serve);
            let thread = started.inspect_err(|_| pool.stop())?;
            pool.lock().threads.push(thread);
        }
        Ok(pool)
    }

    pub fn push(&self, job: Job) {
        self.lock().jobs.push_back(job);
        self.changed.notify_one();
    }

    /// Ends the threads after the jobs in the queue. Blocks.
    pub fn stop(&self) {
        let threads = {
            let mut state = self.lock();
            state.is_closed = true;
            std::mem::take(&mut state.threads)
        };
        self.changed.notify_all();
        for thread in threads {
            let _ = thread.join();
        }
    }

    fn next(&self) -> Option<Job> {
        let is_idle = |state: &mut State<Job>| state.jobs.is_empty() && !state.is_closed;
        let state = self.changed.wait_while(self.lock(), is_idle);
        state
            .unwrap_or_else(PoisonError::into_inner)
            .jobs
            .pop_front()
    }

    fn lock(&self) -> MutexGuard<'_, State<Job>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn jobs_run_at_the_same_time_and_a_stop_waits_for_all() {
        let shared = Arc::new((Barrier::new(THREADS), AtomicUsize::new(0)));
        let counted = shared.clone();
        let work = move |number| {
            counted.0.wait();
            counted.1.fetch_add(number, Ordering::AcqRel);
        };
        let pool = FlushPool::start(work).unwrap();
        (0..3 * THREADS).for_each(|_| pool.push(2));
        pool.stop();
        assert_eq!(shared.1.load(Ordering::Acquire), 6 * THREADS);
    }
}
