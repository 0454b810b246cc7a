//! Calls that `object_store` does not have: creating a bucket, and finding and aborting unfinished multipart uploads.

use std::sync::Arc;
use std::time::SystemTime;

use object_store::client::HttpClient;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::signer::Method;

use super::azure::Container;
use super::error_text::{Service, describe, describe_text, element, forbidden, is_transient};
use super::google::GoogleBucket;
use super::s3::S3Bucket;
use super::transport::{Response, failure, send};
use super::{RemoteStore, StoreError};
use crate::meter::{Meter, Operation};

/// Pages of a listing of uploads, of up to a thousand each.
const MAX_PAGES: usize = 100;

/// An upload in parts that is neither completed nor aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenUpload {
    pub key: Path,
    pub id: String,
    /// By the store's clock; `None` where the store does not say.
    pub initiated: Option<SystemTime>,
}

/// Builds the requests of one service.
#[derive(Debug)]
pub(super) enum BucketApi {
    S3(S3Bucket),
    Google(GoogleBucket),
    Azure(Container),
}

/// The bucket itself.
#[derive(Debug)]
pub(super) struct Bucket {
    pub api: BucketApi,
    pub direct: HttpClient,
    pub meter: Arc<Meter>,
}

impl Bucket {
    pub(super) fn service(&self) -> Service {
        match self.api {
            BucketApi::S3(_) => Service::S3,
            BucketApi::Google(_) => Service::Google,
            BucketApi::Azure(_) => Service::Azure,
        }
    }

    pub(super) async fn create(&self, place: &str) -> Result<(), StoreError> {
        const CALL: &str = "create bucket";
        let failed = |reason: String, transient: bool| StoreError::Call {
            call: CALL,
            place: place.to_owned(),
            reason,
            transient,
        };
        let response = self.send_creation().await;
        let response = response.map_err(|e| failed(describe(&e), is_transient(&e)))?;
        let text = response.to_string();
        match (response.status, self.service()) {
            // With 409 the bucket exists. The probe finds out whether it belongs to somebody else.
            (200..300 | 409, _) => Ok(()),
            (403, service) => Err(failed(forbidden(service, CALL, &text), false)),
            (400, Service::Google) => {
                let hint = "look at GOOGLE_CLOUD_PROJECT and strandline.remote.store.region";
                Err(failed(format!("{} ({hint})", describe_text(&text)), false))
            }
            _ => Err(failed(describe_text(&text), false)),
        }
    }

    async fn send_creation(&self) -> object_store::Result<Response> {
        let request = match &self.api {
            BucketApi::S3(bucket) => bucket.creation().await,
            BucketApi::Google(bucket) => bucket.creation().await,
            BucketApi::Azure(container) => container.creation().await,
        };
        send(&self.direct, request?).await
    }

    async fn open_uploads(&self, prefix: &Path) -> object_store::Result<Vec<OpenUpload>> {
        let mut uploads = Vec::new();
        let mut markers = (String::new(), String::new());
        for _ in 0..MAX_PAGES {
            let mut query = vec![("prefix", prefix.as_ref()), ("uploads", "")];
            if !markers.0.is_empty() {
                query.push(("key-marker", &markers.0));
                query.push(("upload-id-marker", &markers.1));
            }
            let body = String::new();
            let request = match &self.api {
                BucketApi::S3(bucket) => bucket.request(Method::GET, &query, body).await,
                BucketApi::Google(bucket) => bucket.request(Method::GET, &query, body).await,
                // Azure discards uncommitted blocks by itself.
                BucketApi::Azure(_) => break,
            };
            let page = async { listing_of(self.service(), send(&self.direct, request?).await?) };
            let page = page.await;
            self.meter.count(Operation::List, 0, &page);
            let page = page?;
            uploads.extend(parse_uploads(&page));
            match next_markers(&page) {
                Some(next) if next != markers => markers = next,
                _ => break,
            }
        }
        Ok(uploads)
    }
}

/// The page of a listing. `NotImplemented` where the store has no such call, or forbids it: asking again changes nothing.
fn listing_of(service: Service, response: Response) -> object_store::Result<String> {
    if response.status == 200 && response.body.contains("<ListMultipartUploadsResult") {
        return Ok(response.body);
    }
    let reason = forbidden(service, "list multipart uploads", &response.to_string());
    match response.status {
        200 if response.body.contains("<ListBucketResult") => {}
        400 | 403 | 404 | 405 | 501 => {}
        _ => return Err(failure(reason)),
    }
    Err(object_store::Error::NotImplemented {
        operation: format!("list multipart uploads ({reason})"),
        implementer: "the store".into(),
    })
}

fn parse_uploads(page: &str) -> Vec<OpenUpload> {
    let uploads = page.split("<Upload>").skip(1);
    uploads
        .filter_map(|upload| {
            let initiated = element(upload, "Initiated");
            Some(OpenUpload {
                key: Path::parse(unescape(element(upload, "Key")?)).ok()?,
                id: unescape(element(upload, "UploadId")?),
                initiated: initiated
                    .and_then(|text| chrono::DateTime::parse_from_rfc3339(text).ok())
                    .map(SystemTime::from),
            })
        })
        .collect()
}

fn next_markers(page: &str) -> Option<(String, String)> {
    if element(page, "IsTruncated") != Some("true") {
        return None;
    }
    let key = element(page, "NextKeyMarker")?;
    let id = element(page, "NextUploadIdMarker").unwrap_or_default();
    Some((unescape(key), unescape(id)))
}

fn unescape(text: &str) -> String {
    text.replace("&lt;", "<")
        .replace("&gt;", ">")
        .replace("&quot;", "\"")
        .replace("&apos;", "'")
        .replace("&amp;", "&")
}

impl RemoteStore {
    /// Uploads in parts under `prefix` that are neither completed nor aborted; none where the store has no such thing.
    pub async fn open_uploads(&self, prefix: &Path) -> object_store::Result<Vec<OpenUpload>> {
        match &self.bucket {
            Some(bucket) => {
                let mut uploads = bucket.open_uploads(prefix).await?;
                // A store that does not know the parameter lists all of the bucket.
                uploads.retain(|u| u.key.as_ref().starts_with(prefix.as_ref()));
                Ok(uploads)
            }
            None => self.staged_files(prefix).await,
        }
    }

    /// Aborts an upload; one that is gone is no error.
    pub async fn abort_upload(&self, upload: &OpenUpload) -> object_store::Result<()> {
        let Some(bucket) = &self.bucket else {
            return self.remove_staged_file(upload).await;
        };
        let client: &dyn MultipartStore = match &bucket.api {
            BucketApi::S3(bucket) => bucket.client.as_ref(),
            BucketApi::Google(bucket) => bucket.client.as_ref(),
            BucketApi::Azure(_) => return Ok(()),
        };
        let aborted = client.abort_multipart(&upload.key, &upload.id).await;
        bucket.meter.count(Operation::AbortMultipart, 0, &aborted);
        match aborted {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            other => other,
        }
    }

    /// Aborts every upload under `prefix`; returns how many there were. Where the store cannot list them, a rule of the
    /// bucket has to end them.
    pub async fn abort_uploads(&self, prefix: &Path) -> object_store::Result<u64> {
        let uploads = match self.open_uploads(prefix).await {
            Err(object_store::Error::NotImplemented { .. }) => return Ok(0),
            other => other?,
        };
        for upload in &uploads {
            self.abort_upload(upload).await?;
        }
        Ok(uploads.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_of_uploads_is_read_and_what_is_none_is_skipped() {
        let page = "<ListMultipartUploadsResult><IsTruncated>true</IsTruncated><NextKeyMarker>p/b&amp;c</NextKeyMarker>\
            <NextUploadIdMarker>2</NextUploadIdMarker>\
            <Upload><Key>p/a</Key><UploadId>1</UploadId><Initiated>2020-01-01T00:00:00.000Z</Initiated></Upload>\
            <Upload><Key>p/b&amp;c</Key><UploadId>2</UploadId></Upload><Upload><Key>p/d</Key></Upload>";
        let uploads = parse_uploads(page);
        assert_eq!(uploads.len(), 2);
        assert_eq!(
            (uploads[0].key.as_ref(), uploads[0].id.as_str()),
            ("p/a", "1")
        );
        let since = uploads[0].initiated.unwrap();
        let since = since.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(since.as_secs(), 1_577_836_800);
        assert_eq!(uploads[1].initiated, None);
        assert_eq!(next_markers(page), Some(("p/b&c".into(), "2".into())));
        assert_eq!(next_markers("<IsTruncated>false</IsTruncated>"), None);
    }
}
