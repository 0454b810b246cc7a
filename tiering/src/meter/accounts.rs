//! Attributes billed requests to topics, by the key of their object.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use object_store::path::Path;
use strandline_types::{ObjectKey, ObjectKind, SEGMENTS, TopicId, parse_bundle_key};

use super::{Meter, Operation};
use crate::cost::Traffic;
use crate::keys::BUNDLES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Account {
    #[n(0)]
    Logs(#[n(0)] TopicId),
    /// Side objects and manifest pages.
    #[n(1)]
    Indexes(#[n(0)] TopicId),
    #[n(2)]
    SegmentBundles,
    /// Tail bundles.
    #[n(3)]
    RestorePoints,
    #[n(4)]
    Other,
    /// No requests: the bytes that a topic has put into segment bundles.
    #[n(5)]
    Bundled(#[n(0)] TopicId),
}

impl Account {
    /// The path begins with a prefix of any depth.
    pub(super) fn of(object: &Path) -> Self {
        let path: &str = object.as_ref();
        let key = path
            .rfind(SEGMENTS)
            .and_then(|at| path.get(at..))
            .unwrap_or_default();
        match ObjectKey::parse(key) {
            Some(key) if key.kind == ObjectKind::Log => Self::Logs(key.partition.topic_id),
            Some(key) => Self::Indexes(key.partition.topic_id),
            None if parse_bundle_key(key).is_some() => Self::SegmentBundles,
            None if path.rsplit('/').nth(1) == Some(BUNDLES) => Self::RestorePoints,
            None => Self::Other,
        }
    }
}

tokio::task_local! {
    static IS_CHECK: ();
}

/// Marks the requests that `work` sends itself as those of a scrub or a listing. Their cost follows from the budget.
pub async fn as_check<T>(work: impl Future<Output = T>) -> T {
    IS_CHECK.scope((), work).await
}

impl Meter {
    /// The billed requests since the start. Deletes are free.
    pub fn accounts(&self) -> BTreeMap<Account, Traffic> {
        let mut accounts = self.accounts_without_checks();
        *accounts.entry(Account::Other).or_default() += *self.checks.lock();
        accounts
    }

    pub fn accounts_without_checks(&self) -> BTreeMap<Account, Traffic> {
        self.accounts.lock().clone()
    }

    /// Moves the requests of all other topics to [`Account::Other`].
    pub fn retain_topics(&self, exists: impl Fn(TopicId) -> bool) {
        let mut accounts = self.accounts.lock();
        let closed: Vec<_> = accounts.extract_if(.., |account, _| matches!(account, Account::Logs(id) | Account::Indexes(id) | Account::Bundled(id) if !exists(*id))).collect();
        closed
            .into_iter()
            .for_each(|(_, traffic)| *accounts.entry(Account::Other).or_default() += traffic);
    }

    pub fn note_bundled(&self, topic: TopicId, bytes: u64) {
        self.accounts
            .lock()
            .entry(Account::Bundled(topic))
            .or_default()
            .written_bytes += bytes as f64;
    }

    pub(super) fn bill(&self, account: Account, operation: Operation, bytes: u64) {
        let request = match operation {
            Operation::Delete | Operation::AbortMultipart => return,
            Operation::Get => Traffic {
                gets: 1.0,
                read_bytes: bytes as f64,
                ..Traffic::default()
            },
            _ => Traffic {
                puts: 1.0,
                written_bytes: bytes as f64,
                ..Traffic::default()
            },
        };
        if IS_CHECK.try_with(|()| ()).is_ok() {
            *self.checks.lock() += request;
        } else {
            *self.accounts.lock().entry(account).or_default() += request;
        }
    }
}
