//! The slow requests: listings, bulk deletes, and the completion of a multipart upload, which can take minutes.
//!
//! S3 sends status 200 at once, then white space while it assembles the object, and then a result
//! or an error. Cloud Storage promises no white space. So a completion has a deadline of its own
//! and a limit on silence, and an error in the body gets the status of an error.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::StatusCode;
use tokio::time::timeout;

use super::error_text::error_of_s3;
use super::pool::PoolGeneration;
use super::timeouts::{COMPLETION, MANY_KEYS, limit_of};

/// The longest result or error, with each run of white space counted as one byte.
const MAX_RESULT_BYTES: usize = 1 << 20;

/// A page has 1 000 keys of up to 1 KiB, or 5 000 on Azure.
const MAX_PAGE_BYTES: usize = 32 << 20;
/// A shorter request deletes a few objects.
const BULK_DELETE_BYTES: usize = 4 << 10;

/// Sends slow requests with a client that has no timeout, and gives each other request a limit in
/// proportion to its bytes.
#[derive(Debug)]
pub(super) struct SlowRequests {
    pub ordinary: HttpClient,
    pub patient: HttpClient,
    pub silence: Duration,
    pub pools: PoolGeneration,
}

/// Whether a request is CompleteMultipartUpload, or Azure's Put Block List.
pub(super) fn is_completion(request: &HttpRequest) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    match request.method().as_str() {
        "POST" => parameters.any(|parameter| parameter.starts_with("uploadId=")),
        "PUT" => parameters.any(|parameter| parameter == "comp=blocklist"),
        _ => false,
    }
}

pub(super) fn has_many_keys(request: &HttpRequest) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    match request.method().as_str() {
        "GET" => parameters.any(|parameter| matches!(parameter, "list-type=2" | "comp=list")),
        "POST" if request.body().content_length() > BULK_DELETE_BYTES => {
            parameters.any(|parameter| matches!(parameter, "delete" | "delete="))
        }
        _ => false,
    }
}

impl SlowRequests {
    async fn read_page(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.patient.execute(request).await?.into_parts();
        let mut chunks = body.bytes_stream();
        let mut page = Vec::new();
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        while let Some(chunk) = chunks.try_next().await.map_err(interrupted)? {
            page.extend_from_slice(&chunk);
            if page.len() > MAX_PAGE_BYTES {
                let reason = format!("the response is longer than {MAX_PAGE_BYTES} bytes");
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
            }
        }
        Ok(HttpResponse::from_parts(head, page.into()))
    }
}

#[async_trait]
impl HttpService for SlowRequests {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if has_many_keys(&request) {
            let page = timeout(MANY_KEYS, self.read_page(request)).await;
            return page.map_err(|_| silent(MANY_KEYS))?;
        }
        if !is_completion(&request) {
            let limit = limit_of(request.body().content_length() as u64);
            let generation = self.pools.current();
            let response = timeout(limit, self.ordinary.execute(request)).await;
            return response.map_err(|_| {
                self.pools.retire(generation);
                let reason = format!(
                    "error sending request: timed out after {} s",
                    limit.as_secs()
                );
                HttpError::new_boxed(HttpErrorKind::Timeout, reason.into())
            })?;
        }
        let response = timeout(self.silence, self.patient.execute(request)).await;
        let (mut head, body) = response.map_err(|_| silent(self.silence))??.into_parts();
        let result = read_result(body.bytes_stream(), self.silence).await?;
        if head.status.is_success() {
            head.status = status_of_error(&result).unwrap_or(head.status);
        }
        head.headers.remove("content-length");
        Ok(HttpResponse::from_parts(head, result.into()))
    }
}

fn silent(silence: Duration) -> HttpError {
    let reason = format!("the store sent nothing for {} s", silence.as_secs());
    HttpError::new_boxed(HttpErrorKind::Timeout, reason.into())
}

/// Reads a body, and keeps only the first byte of each run of white space.
async fn read_result(
    chunks: impl Stream<Item = Result<Bytes, HttpError>>,
    silence: Duration,
) -> Result<String, HttpError> {
    let mut chunks = std::pin::pin!(chunks);
    let mut result: Vec<u8> = Vec::new();
    let read = async {
        loop {
            let chunk = timeout(silence, chunks.try_next()).await;
            let chunk = chunk.map_err(|_| silent(silence))?;
            // `object_store` retries after this kind, however the connection ended.
            let chunk = chunk.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
            let Some(chunk) = chunk? else {
                return Ok(());
            };
            for byte in chunk {
                let after_space = result.last().is_none_or(u8::is_ascii_whitespace);
                if !(after_space && byte.is_ascii_whitespace()) {
                    result.push(byte);
                }
            }
            if result.len() > MAX_RESULT_BYTES {
                let reason = format!("the result is longer than {MAX_RESULT_BYTES} bytes");
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
            }
        }
    };
    timeout(COMPLETION, read).await.map_err(|_| {
        let reason = format!("the store sent no result in {} s", COMPLETION.as_secs());
        HttpError::new_boxed(HttpErrorKind::Timeout, reason.into())
    })??;
    Ok(String::from_utf8_lossy(&result).into_owned())
}

/// The status that belongs to an error in a body. `object_store` accepts any document with an
/// `ETag` element as a result, and the error InvalidPart has one.
fn status_of_error(body: &str) -> Option<StatusCode> {
    if !body.contains("<Error>") && !body.contains("<Error ") {
        return None;
    }
    Some(match error_of_s3(body) {
        Some(("InternalError" | "SlowDown" | "ServiceUnavailable", _)) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => StatusCode::BAD_REQUEST,
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use futures::stream::{iter, pending, repeat};
    use tokio::time::Instant;

    use super::*;

    const SILENCE: Duration = Duration::from_secs(30);

    /// Sends each chunk after ten seconds.
    fn slowly(
        chunks: impl Stream<Item = &'static str>,
    ) -> impl Stream<Item = Result<Bytes, HttpError>> {
        chunks.then(|chunk| async move {
            tokio::time::sleep(Duration::from_secs(10)).await;
            Ok(Bytes::from_static(chunk.as_bytes()))
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_is_read_after_ten_minutes_of_white_space() {
        let body = iter([" ", "<?xml?>\n"])
            .chain(repeat(" \r\n").take(60))
            .chain(iter(["<Result", " ", "a='b'/>"]));
        let result = read_result(slowly(body), SILENCE).await.unwrap();
        assert_eq!(result, "<?xml?>\n<Result a='b'/>");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_endless_white_space_and_an_endless_result_are_errors() {
        let start = Instant::now();
        let error = read_result(slowly(iter([" "]).chain(pending())), SILENCE).await;
        assert!(error.unwrap_err().to_string().contains("nothing for 30 s"));
        assert_eq!(start.elapsed().as_secs(), 40);
        let start = Instant::now();
        let error = read_result(slowly(repeat(" ")), SILENCE).await;
        assert!(error.unwrap_err().to_string().contains("no result in"));
        assert_eq!(start.elapsed().as_secs(), COMPLETION.as_secs());
        let endless = repeat(Bytes::from(vec![b'x'; 4096])).map(Ok);
        let error = read_result(endless, SILENCE).await;
        assert!(error.unwrap_err().to_string().contains("longer than"));
    }

    #[test]
    fn an_error_in_the_body_gets_the_status_of_an_error() {
        for (body, status) in [
            ("<CompleteMultipartUploadResult><ETag>x</ETag>", None),
            ("", None),
            ("<Error><Code>InternalError</Code></Error>", Some(503)),
            ("<Error xmlns='x'><Code>SlowDown</Code></Error>", Some(503)),
            ("<Error><Code>InvalidPart</Code><ETag>x</ETag>", Some(400)),
            ("<Error></Error>", Some(400)),
        ] {
            assert_eq!(status_of_error(body).map(|s| s.as_u16()), status, "{body}");
        }
    }
}
