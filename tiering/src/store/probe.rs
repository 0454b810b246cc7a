//! Looks at a store before anything depends on it: which call does not work, and how copies are proved.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use super::error_text::{Service, describe, forbidden, is_forbidden, is_transient};
use super::proof::{Proof, Way};
use super::{RemoteStore, StoreError};
use crate::marker::GENERATION_NAME;

/// The bytes of the probe.
pub(super) const PROBE: Bytes = Bytes::from_static(b"strandline probe");
/// The bytes that arrive in their place over a connection that lies: one bit differs.
pub(super) const CORRUPT_BODY: Bytes = Bytes::from_static(b"strandline probd");
/// Cloud Storage accepts one write to an object name in this time, and a delete is a write.
const GOOGLE_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The keys that one probe writes.
struct ProbeKeys {
    first: Path,
    further: Vec<Path>,
}

impl ProbeKeys {
    fn new(first: &Path) -> Self {
        Self {
            first: first.clone(),
            further: Vec::new(),
        }
    }
}

impl RemoteStore {
    /// Creates the bucket where that is asked for, and probes it.
    pub async fn prepare(&self) -> Result<(), StoreError> {
        self.create_bucket().await?;
        self.find_prefix(false).await?;
        self.probe().await
    }

    /// Does nothing unless `create.bucket` is set.
    pub async fn create_bucket(&self) -> Result<(), StoreError> {
        match self.bucket.as_ref().filter(|_| self.creates_bucket) {
            Some(bucket) => bucket.create(&self.place).await,
            None => Ok(()),
        }
    }

    /// Fails if the bucket does not exist, unless [`Self::prepare`] would create it. Writes nothing.
    #[doc(hidden)]
    pub async fn require_bucket(&self) -> Result<(), StoreError> {
        if self.creates_bucket {
            return Ok(());
        }
        match self.reads.list(Some(&self.keys.probe())).next().await {
            Some(Err(error)) => Err(self.failed("list objects", &error)),
            _ => Ok(()),
        }
    }

    /// The error of a call that failed; where the store forbids the call, with the permission that is missing.
    pub(super) fn failed(&self, call: &'static str, error: &object_store::Error) -> StoreError {
        StoreError::Call {
            call,
            place: self.place.clone(),
            reason: match self.service() {
                Some(service) if is_forbidden(error) => {
                    forbidden(service, call, &error.to_string())
                }
                _ => describe(error),
            },
            transient: is_transient(error),
        }
    }

    fn service(&self) -> Option<Service> {
        self.bucket.as_ref().map(|bucket| bucket.service())
    }

    /// The key for the probe's next write. Cloud Storage throttles a second write to a name within
    /// a second, so there each write has a new key.
    fn next_key(&self, keys: &mut ProbeKeys) -> Path {
        if self.service() != Some(Service::Google) {
            return keys.first.clone();
        }
        let key = self.keys.probe();
        keys.further.push(key.clone());
        key
    }

    /// Deletes all objects of a probe but the first.
    #[expect(clippy::disallowed_methods, reason = "deletes its own probe objects")]
    async fn delete_further(&self, keys: &ProbeKeys) {
        if !keys.further.is_empty() {
            tokio::time::sleep(GOOGLE_WRITE_INTERVAL).await;
        }
        let deletes = keys
            .further
            .iter()
            .map(|key| self.deletes.client().delete(key));
        // The store rejected some of the writes. The delete of the first key reports a denial.
        futures::future::join_all(deletes).await;
    }

    /// Uses every call that the broker needs on a small object; the error names the one that failed. Then finds out how
    /// copies are proved.
    pub async fn probe(&self) -> Result<(), StoreError> {
        let key = self.keys.probe();
        let failed = |call: &'static str| move |e: object_store::Error| self.failed(call, &e);
        let mismatch = |call| StoreError::Call {
            call,
            place: self.place.clone(),
            reason: "other bytes came back than were written".into(),
            transient: false,
        };
        self.put_small(&key, PROBE)
            .await
            .map_err(failed("put object"))?;
        let head = self.reads.head(&key).await.map_err(failed("head object"))?;
        let whole = self.reads.get(&key).await.map_err(failed("get object"))?;
        if head.size != PROBE.len() as u64
            || whole.bytes().await.map_err(failed("get object"))? != PROBE
        {
            return Err(mismatch("get object"));
        }
        let range = self
            .reads
            .get_range(&key, 2..5)
            .await
            .map_err(failed("get object range"))?;
        if PROBE.get(2..5) != Some(&range[..]) {
            return Err(mismatch("get object range"));
        }
        let mut listing = self.reads.list(Some(&key));
        while let Some(entry) = listing.next().await {
            entry.map_err(failed("list objects"))?;
        }
        let mut keys = ProbeKeys::new(&key);
        if self.service() != Some(Service::Google) {
            self.probe_overwrite(&key).await?;
        }
        let in_parts = self.next_key(&mut keys);
        let denied_abort = match self.probe_multipart(&in_parts).await {
            Ok(denied_abort) => denied_abort,
            Err(error) => {
                // The response may be lost, and the upload there.
                let _ = self.abort_uploads(&in_parts).await;
                return Err(error);
            }
        };
        if !self.copies.is_known() {
            self.find_proof(&mut keys).await;
        }
        self.delete_further(&keys).await;
        let deleted = self.probe_delete(&key).await;
        let is_denied = deleted.as_ref().is_err_and(is_forbidden);
        self.deletes.are_denied.store(is_denied, Ordering::Release);
        match deleted.map_err(failed("delete object")) {
            Err(error) if is_denied => {
                // Cloud Storage treats an overwrite as a deletion.
                if self.service() == Some(Service::Google) {
                    self.probe_overwrite(&key).await?;
                }
                tracing::warn!(%error, "nothing can be deleted, so the bucket grows and keeps deleted records");
                Ok(())
            }
            deleted => deleted.and(denied_abort.map_or(Ok(()), Err)),
        }
    }

    async fn probe_overwrite(&self, key: &Path) -> Result<(), StoreError> {
        match self.put_small(key, PROBE).await {
            Err(error) if !is_transient(&error) => Err(StoreError::Call {
                call: "overwrite object",
                place: self.place.clone(),
                reason: format!(
                    "{}; a bucket that forbids overwriting cannot be used, because each start replaces {GENERATION_NAME}. \
                     Protect the bucket with versioning instead",
                    describe(&error)
                ),
                transient: false,
            }),
            written => written.map_err(|error| self.failed("put object", &error)),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "deletes its own probe objects")]
    async fn probe_delete(&self, key: &Path) -> object_store::Result<()> {
        let deleted = self.deletes.client().delete(key).await;
        let deleted = match deleted {
            Err(error) if is_unknown_call(&error) && self.deletes.go_on_one_by_one() => {
                tracing::info!(place = %self.place, error = describe(&error), "objects are deleted one by one: the store does not take several in one request");
                self.deletes.client().delete(key).await
            }
            other => other,
        };
        match deleted {
            // The response to an earlier attempt was lost. S3 reports success here, the others 404.
            Err(object_store::Error::NotFound { .. }) if self.service() != Some(Service::S3) => {
                Ok(())
            }
            other => other,
        }
    }

    /// Completes one multipart upload, and aborts another. Returns a denial of the abort, which
    /// is acceptable for credentials that delete nothing.
    async fn probe_multipart(&self, key: &Path) -> Result<Option<StoreError>, StoreError> {
        let failed = |call: &'static str| move |e: object_store::Error| self.failed(call, &e);
        let create = || async {
            let created = self.small_writes().put_multipart(key).await;
            created.map_err(failed("create multipart upload"))
        };
        let mut upload = create().await?;
        let part = upload.put_part(PROBE.into()).await;
        let done = match part.map_err(failed("upload part")) {
            Ok(()) => upload
                .complete()
                .await
                .map(|_| ())
                .map_err(failed("complete multipart upload")),
            Err(error) => Err(error),
        };
        if let Err(error) = done {
            let _ = upload.abort().await;
            return Err(error);
        }
        match create().await?.abort().await {
            // Uploads that fail stay there, which costs space and no record.
            Err(error) if is_unknown_call(&error) => {
                let error = describe(&error);
                tracing::warn!(place = %self.place, %error, "the store cannot abort uploads: the parts of failed multipart uploads remain");
                return Ok(None);
            }
            Err(error) if is_forbidden(&error) => {
                return Ok(Some(self.failed("abort multipart upload", &error)));
            }
            other => other.map_err(failed("abort multipart upload"))?,
        }
        match self.open_uploads(key).await {
            // A response may have been lost, so that the client's retry has created a second
            // upload.
            Ok(lost) => {
                for upload in &lost {
                    let aborted = self.abort_upload(upload).await;
                    aborted.map_err(failed("abort multipart upload"))?;
                }
            }
            Err(error) => {
                let error = describe(&error);
                tracing::warn!(place = %self.place, %error, "this store cannot list incomplete multipart uploads; set a lifecycle rule that aborts them");
            }
        }
        Ok(None)
    }

    /// Finds out how copies are proved, once.
    async fn find_proof(&self, keys: &mut ProbeKeys) {
        let mut chosen = None;
        for (number, way) in self.copies.ways.iter().enumerate() {
            match is_verified(way, || self.next_key(keys)).await {
                Some(true) => {
                    chosen = Some(number);
                    break;
                }
                Some(false) => {}
                // The store does not respond, so nothing is known yet.
                None => return,
            }
        }
        self.copies.choose(chosen);
        let (_, proof) = self.copies.client();
        tracing::info!(place = %self.place, %proof, "selected the integrity check for uploads");
    }

    /// Finds out how uploads are verified, if the store has not responded to an earlier attempt.
    #[expect(clippy::disallowed_methods, reason = "deletes its own probe objects")]
    pub async fn learn_proof(&self) -> Proof {
        if !self.copies.is_known() {
            let key = self.keys.probe();
            let mut keys = ProbeKeys::new(&key);
            self.find_proof(&mut keys).await;
            self.delete_further(&keys).await;
            let _ = self.deletes.client().delete(&key).await;
        }
        self.copies.client().1
    }
}

/// Whether the store accepts a body with the right checksum and rejects one with a wrong checksum,
/// as an object and as a part. `None` if the store does not respond.
async fn is_verified(way: &Way, mut next_key: impl FnMut() -> Path) -> Option<bool> {
    for (client, is_honest) in [(&way.client, true), (&way.lying, false)] {
        let put = client.put(&next_key(), PROBE.into()).await.map(|_| ());
        let in_parts = in_parts(client, &next_key()).await;
        for taken in [put, in_parts] {
            match (is_honest, taken) {
                (true, Ok(())) => {}
                (false, Err(error)) if is_rejection(&error) => {}
                // A connection that closes without a response proves nothing.
                (false, _) => return Some(false),
                (true, Err(error)) if is_rejection(&error) => return Some(false),
                (true, Err(_)) => return None,
            }
        }
    }
    Some(true)
}

async fn in_parts(client: &Arc<dyn ObjectStore>, key: &Path) -> object_store::Result<()> {
    let mut upload = client.put_multipart(key).await?;
    let sent = match upload.put_part(PROBE.into()).await {
        Ok(()) => upload.complete().await.map(|_| ()),
        Err(error) => Err(error),
    };
    if sent.is_err() {
        let _ = upload.abort().await;
    }
    sent
}

/// The store does not have this call at all.
fn is_unknown_call(error: &object_store::Error) -> bool {
    let text = error.to_string();
    let phrases = [
        "status code: 405",
        "status code: 501",
        "NotImplemented",
        "MethodNotAllowed",
    ];
    phrases.iter().any(|phrase| text.contains(phrase))
}

/// Whether the store has rejected the request. An error of the network or of the server is no
/// rejection.
fn is_rejection(error: &object_store::Error) -> bool {
    let text = error.to_string();
    ["non-2xx status code: 4", "NotImplemented"]
        .iter()
        .any(|phrase| text.contains(phrase))
        && !text.contains("status code: 429")
        && !text.contains("status code: 408")
}
