//! The deleted topics that a coordinator has yet to handle. The metadata publisher adds them
//! without waiting, because the coordinator may itself wait for the next change of the metadata.

use std::collections::BTreeSet;

use strandline_types::sync::Mutex;
use tokio::sync::Notify;

/// Names of deleted topics: at most one for each topic that was deleted while the coordinator was
/// busy.
#[derive(Default)]
pub(super) struct DeletedTopics {
    topics: Mutex<BTreeSet<String>>,
    added: Notify,
}

impl DeletedTopics {
    pub fn add(&self, topic: &str) {
        let mut topics = self.topics.lock();
        topics.insert(topic.to_owned());
        self.added.notify_one();
    }

    /// Returns when a topic has been added since the last return.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    pub fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.topics.lock())
    }
}
