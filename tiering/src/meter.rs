//! Counts every request to the object store by operation and result, and the bytes that moved.

mod accounts;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use strandline_types::sync::Mutex;

use crate::cost::Traffic;
use crate::marker::{GENERATION_NAME, MARKER_NAME};
use crate::store::{Access, StorePolicy, is_unsent};

pub use accounts::{Account, as_check};

/// A kind of request, by how stores bill it: the first five are PUT class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Put,
    CreateMultipart,
    PutPart,
    CompleteMultipart,
    List,
    Get,
    Delete,
    AbortMultipart,
}

impl Operation {
    pub const ALL: [Self; 8] = [
        Self::Put,
        Self::CreateMultipart,
        Self::PutPart,
        Self::CompleteMultipart,
        Self::List,
        Self::Get,
        Self::Delete,
        Self::AbortMultipart,
    ];

    /// The `op` label of the metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::CreateMultipart => "create_multipart",
            Self::PutPart => "put_part",
            Self::CompleteMultipart => "complete_multipart",
            Self::List => "list",
            Self::Get => "get",
            Self::Delete => "delete",
            Self::AbortMultipart => "abort_multipart",
        }
    }
}

#[derive(Debug, Default)]
struct Counter {
    ok: AtomicU64,
    error: AtomicU64,
    bytes: AtomicU64,
}

/// The counters of one process.
#[derive(Debug, Default)]
pub struct Meter {
    counters: [Counter; 8],
    accounts: Mutex<BTreeMap<Account, Traffic>>,
    checks: Mutex<Traffic>,
}

impl Meter {
    pub(crate) fn count<T>(&self, operation: Operation, bytes: u64, result: &Result<T>) {
        self.count_for(Account::Other, operation, bytes, result);
    }

    fn count_for<T>(&self, account: Account, operation: Operation, bytes: u64, result: &Result<T>) {
        if result.as_ref().is_err_and(is_unsent) {
            return;
        }
        self.bill(account, operation, if result.is_ok() { bytes } else { 0 });
        let counter = &self.counters[operation as usize];
        match result {
            Ok(_) => {
                counter.ok.fetch_add(1, Ordering::Relaxed);
                counter.bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            Err(_) => {
                counter.error.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Failed requests that write an object or a part of one.
    pub fn failed_writes(&self) -> u64 {
        use Operation::{CompleteMultipart, CreateMultipart, Put, PutPart};
        let writes = [Put, CreateMultipart, PutPart, CompleteMultipart];
        writes.into_iter().map(|write| self.read(write).1).sum()
    }

    /// (successes, failures, bytes of the successes)
    pub fn read(&self, operation: Operation) -> (u64, u64, u64) {
        let counter = &self.counters[operation as usize];
        (
            counter.ok.load(Ordering::Relaxed),
            counter.error.load(Ordering::Relaxed),
            counter.bytes.load(Ordering::Relaxed),
        )
    }
}

/// Delegates to a store and counts.
#[derive(Debug)]
pub struct MeteredStore {
    inner: Arc<dyn ObjectStore>,
    meter: Arc<Meter>,
    policy: Arc<StorePolicy>,
}

impl MeteredStore {
    pub fn new(inner: Arc<dyn ObjectStore>, meter: Arc<Meter>) -> Self {
        Self {
            inner,
            meter,
            policy: Arc::default(),
        }
    }

    /// A client whose GETs and PUTs also count towards the health of its store.
    pub(crate) fn watched(
        inner: Arc<dyn ObjectStore>,
        meter: &Arc<Meter>,
        policy: &Arc<StorePolicy>,
    ) -> Arc<dyn ObjectStore> {
        Arc::new(Self {
            policy: policy.clone(),
            ..Self::new(inner, meter.clone())
        })
    }
}

impl fmt::Display for MeteredStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for MeteredStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let bytes = payload.content_length() as u64;
        let put = self.inner.put_opts(location, payload, options);
        let result = self
            .policy
            .watch_call(Access::Write, location, bytes, put)
            .await;
        self.meter
            .count_for(Account::of(location), Operation::Put, bytes, &result);
        result
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let result = self.inner.put_multipart_opts(location, options).await;
        self.meter.count_for(
            Account::of(location),
            Operation::CreateMultipart,
            0,
            &result,
        );
        let inner = result?;
        Ok(Box::new(MeteredUpload {
            account: Account::of(location),
            inner,
            meter: self.meter.clone(),
        }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let has_body = !options.head;
        let get = self.inner.get_opts(location, options);
        let result = self.policy.watch_call(Access::Read, location, 0, get).await;
        let bytes = result
            .as_ref()
            .ok()
            .filter(|_| has_body)
            .map_or(0, |r| r.range.end - r.range.start);
        let account = Account::of(location);
        // A new prefix has no marker and no generation, so "not found" is a valid response for those.
        if matches!(result, Err(object_store::Error::NotFound { .. }))
            && matches!(location.filename(), Some(MARKER_NAME | GENERATION_NAME))
        {
            self.meter.count_for(account, Operation::Get, 0, &Ok(()));
        } else {
            self.meter
                .count_for(account, Operation::Get, bytes, &result);
        }
        result
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let result = self.inner.get_ranges(location, ranges).await;
        let bytes = result
            .as_ref()
            .map_or(0, |r| r.iter().map(|b| b.len() as u64).sum());
        self.meter
            .count_for(Account::of(location), Operation::Get, bytes, &result);
        result
    }

    #[expect(clippy::disallowed_methods, reason = "counts the calls of others")]
    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let meter = self.meter.clone();
        self.inner
            .delete_stream(locations)
            .inspect(move |result| meter.count(Operation::Delete, 0, result))
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        // One request lists a thousand keys: count one when the listing begins, and one after every thousand keys.
        let meter = self.meter.clone();
        let mut seen = 0u64;
        meter.count(Operation::List, 0, &Ok(()));
        self.inner
            .list(prefix)
            .inspect(move |result| {
                seen += 1;
                if result.is_err() || seen.is_multiple_of(1000) {
                    meter.count(Operation::List, 0, result);
                }
            })
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let result = self.inner.list_with_delimiter(prefix).await;
        self.meter.count(Operation::List, 0, &result);
        result
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let result = self.inner.copy_opts(from, to, options).await;
        self.meter.count(Operation::Put, 0, &result);
        result
    }
}

#[derive(Debug)]
struct MeteredUpload {
    account: Account,
    inner: Box<dyn MultipartUpload>,
    meter: Arc<Meter>,
}

#[async_trait]
impl MultipartUpload for MeteredUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let bytes = data.content_length() as u64;
        let part = self.inner.put_part(data);
        let (meter, account) = (self.meter.clone(), self.account);
        Box::pin(async move {
            let result = part.await;
            meter.count_for(account, Operation::PutPart, bytes, &result);
            result
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let result = self.inner.complete().await;
        self.meter
            .count_for(self.account, Operation::CompleteMultipart, 0, &result);
        result
    }

    async fn abort(&mut self) -> Result<()> {
        let result = self.inner.abort().await;
        self.meter.count(Operation::AbortMultipart, 0, &result);
        result
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_missing_marker_is_no_error_but_another_missing_object_is() {
        let meter = Arc::new(Meter::default());
        let store = MeteredStore::new(Arc::new(InMemory::new()), meter.clone());
        for name in [MARKER_NAME, GENERATION_NAME, "segments/0.log"] {
            let key = Path::from(format!("prefix/{name}"));
            assert!(store.get(&key).await.is_err());
        }
        assert_eq!(meter.read(Operation::Get), (2, 1, 0));
    }
}
