//! Threads of one log directory, at which topics take turns.
//!
//! The users of a pool bound its queue, most of them by one job for each partition.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;

use strandline_types::TopicId;
use strandline_types::sync::{Condvar, Mutex};

/// Numbers of threads.
#[derive(Clone, Copy)]
pub(super) struct PoolSize {
    /// The others start when they are first needed.
    pub initial: usize,
    pub max: usize,
    pub max_per_topic: usize,
}

impl PoolSize {
    pub fn fixed(threads: usize) -> Self {
        Self {
            initial: threads,
            max: threads,
            max_per_topic: threads,
        }
    }
}

pub(super) struct ThreadPool<Job> {
    name: &'static str,
    size: PoolSize,
    work: Box<dyn Fn(Job) + Send + Sync>,
    state: Mutex<State<Job>>,
    changed: Condvar,
}

struct State<Job> {
    topics: BTreeMap<TopicId, TopicJobs<Job>>,
    /// The topics that have a waiting job and may take another thread.
    turns: VecDeque<TopicId>,
    running: usize,
    is_closed: bool,
    threads: Vec<JoinHandle<()>>,
}

struct TopicJobs<Job> {
    waiting: VecDeque<Job>,
    running: usize,
    has_turn: bool,
}

impl<Job> State<Job> {
    /// Changes the jobs of a topic, and keeps `turns` in step.
    fn change<T>(
        &mut self,
        topic: TopicId,
        size: PoolSize,
        change: impl FnOnce(&mut TopicJobs<Job>) -> T,
    ) -> T {
        let jobs = self.topics.entry(topic).or_insert_with(|| TopicJobs {
            waiting: VecDeque::new(),
            running: 0,
            has_turn: false,
        });
        let result = change(jobs);
        if jobs.waiting.is_empty() {
            if jobs.running == 0 {
                self.topics.remove(&topic);
            }
        } else if !jobs.has_turn && jobs.running < size.max_per_topic {
            jobs.has_turn = true;
            self.turns.push_back(topic);
        }
        result
    }

    fn begin_job(&mut self, size: PoolSize) -> Option<(TopicId, Job)> {
        let topic = self.turns.pop_front()?;
        self.running += 1;
        self.change(topic, size, |jobs| {
            jobs.has_turn = false;
            jobs.running += 1;
            Some((topic, jobs.waiting.pop_front()?))
        })
    }
}

impl<Job: Send + 'static> ThreadPool<Job> {
    /// The threads call `work` for each job until [`ThreadPool::stop`].
    pub fn start(
        name: &'static str,
        size: PoolSize,
        work: impl Fn(Job) + Send + Sync + 'static,
    ) -> std::io::Result<Arc<Self>> {
        let pool = Arc::new(Self {
            name,
            size,
            work: Box::new(work),
            state: Mutex::new(State {
                topics: BTreeMap::new(),
                turns: VecDeque::new(),
                running: 0,
                is_closed: false,
                threads: Vec::new(),
            }),
            changed: Condvar::new(),
        });
        for _ in 0..size.initial {
            let thread = pool.spawn().inspect_err(|_| pool.stop())?;
            pool.state.lock().threads.push(thread);
        }
        Ok(pool)
    }

    pub fn push(&self, topic: TopicId, job: Job) {
        self.state
            .lock()
            .change(topic, self.size, |jobs| jobs.waiting.push_back(job));
        self.changed.notify_one();
    }

    /// Ends the threads after the jobs in the queue. Blocks.
    pub fn stop(&self) {
        let threads = {
            let mut state = self.state.lock();
            state.is_closed = true;
            std::mem::take(&mut state.threads)
        };
        self.changed.notify_all();
        for thread in threads {
            let _ = thread.join();
        }
    }

    #[expect(clippy::disallowed_methods, reason = "`stop` joins it")]
    fn spawn(self: &Arc<Self>) -> std::io::Result<JoinHandle<()>> {
        let pool = self.clone();
        let builder = std::thread::Builder::new().name(self.name.into());
        builder.spawn(move || pool.serve())
    }

    fn serve(self: &Arc<Self>) {
        let mut state = self.state.lock();
        loop {
            let Some((topic, job)) = state.begin_job(self.size) else {
                if state.is_closed {
                    return;
                }
                self.changed.wait(&mut state);
                continue;
            };
            // A new thread inherits its priority, so the sender of a job must not start it.
            if state.running == state.threads.len() && state.running < self.size.max {
                state.threads.extend(self.spawn().ok());
            }
            drop(state);
            (self.work)(job);
            state = self.state.lock();
            state.running -= 1;
            state.change(topic, self.size, |jobs| jobs.running -= 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::super::table_tests::id;
    use super::*;

    #[test]
    fn jobs_run_at_the_same_time_and_a_stop_waits_for_all() {
        let shared = Arc::new((Barrier::new(12), AtomicUsize::new(0)));
        let counted = shared.clone();
        let work = move |number| {
            counted.0.wait();
            counted.1.fetch_add(number, Ordering::AcqRel);
        };
        let pool = ThreadPool::start("test", PoolSize::fixed(12), work).unwrap();
        (0..36).for_each(|_| pool.push(id(1), 2));
        pool.stop();
        assert_eq!(shared.1.load(Ordering::Acquire), 72);
    }

    #[test]
    fn a_job_waits_for_one_turn_of_a_topic_with_many() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let shared = order.clone();
        let held = order.lock();
        let work = move |topic| shared.lock().push(topic);
        let pool = ThreadPool::start("test", PoolSize::fixed(1), work).unwrap();
        (0..300).for_each(|_| pool.push(id(1), 1));
        pool.push(id(2), 2);
        drop(held);
        pool.stop();
        assert_eq!(order.lock().len(), 301);
        assert!(order.lock()[..3].contains(&2));
    }
}
