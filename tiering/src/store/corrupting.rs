//! A connection to the store that damages what it carries: one bit of every body that is put. With it the probe finds out
//! whether the store compares what comes with the checksum that the request names.

use async_trait::async_trait;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

use super::probe::DAMAGED;

/// A layer that puts [`DAMAGED`] in place of every body of its length.
pub(super) fn lying(inner: HttpClient) -> HttpClient {
    HttpClient::new(Lying { inner })
}

#[derive(Debug)]
struct Lying {
    inner: HttpClient,
}

#[async_trait]
impl HttpService for Lying {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == "PUT" && request.body().content_length() == DAMAGED.len() {
            *request.body_mut() = DAMAGED.into();
        }
        self.inner.execute(request).await
    }
}
