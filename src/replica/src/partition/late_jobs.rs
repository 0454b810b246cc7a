//! Jobs that shared work has left behind because their log directory is slow or hangs (ADR 85).

use futures::future::join_all;
use strandline_types::sync::Mutex;
use tokio::task::JoinHandle;

/// Each job has a key, which names the things that it occupies. The owner starts no other job on
/// those, which bounds the number of jobs.
pub(crate) struct LateJobs<Key>(Mutex<Vec<(Key, JoinHandle<()>)>>);

impl<Key> Default for LateJobs<Key> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Key> LateJobs<Key> {
    pub fn spawn(&self, key: Key, job: impl Future<Output = ()> + Send + 'static) {
        #[expect(clippy::disallowed_methods, reason = "`join` joins it")]
        let task = tokio::spawn(job);
        self.0.lock().push((key, task));
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn forget_ended(&self) {
        self.0.lock().retain(|(_, task)| !task.is_finished());
    }

    /// A job counts until [`Self::forget_ended`] finds that it has ended.
    pub fn any(&self, matches: impl Fn(&Key) -> bool) -> bool {
        self.0.lock().iter().any(|(key, _)| matches(key))
    }

    pub async fn join(&self) {
        let jobs = std::mem::take(&mut *self.0.lock());
        join_all(jobs.into_iter().map(|(_, task)| task)).await;
    }
}
