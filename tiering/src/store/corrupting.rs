//! A connection to the store that flips one bit in the body of a PUT. The probe uses it to find out
//! whether the store verifies the checksum of a request.

use async_trait::async_trait;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

use super::probe::CORRUPT_BODY;

/// A layer that puts [`CORRUPT_BODY`] in place of every body of its length.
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
        if request.method() == "PUT" && request.body().content_length() == CORRUPT_BODY.len() {
            *request.body_mut() = CORRUPT_BODY.into();
        }
        self.inner.execute(request).await
    }
}
