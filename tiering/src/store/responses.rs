//! Turns the responses on which `object_store` 0.14 would panic into errors.
//!
//! | response | effect in `object_store` |
//! |---|---|
//! | a bulk delete fails for a key that was not requested | `unwrap` |
//! | an upload id or a continuation token that fits no URL | `expect`, in the next request |
//! | an absurd `Content-Length` or `Content-Range` | an allocation of that size, or an overflow |

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use quick_xml::events::Event;
use serde::Deserialize;

const MAX_DOCUMENT_BYTES: usize = 32 << 20;
/// A URL has at most 64 KiB, and encoding may triple a token.
const MAX_TOKEN_BYTES: u64 = 16 << 10;
/// Twice the largest segment.
const MAX_BODY_BYTES: u64 = 4 << 30;

#[derive(Debug)]
pub(super) struct CheckedResponses(pub HttpClient);

#[derive(Deserialize)]
struct DeleteResult {
    #[serde(rename = "$value")]
    outcomes: Vec<DeleteOutcome>,
}

#[derive(Deserialize)]
enum DeleteOutcome {
    Deleted {},
    Error {
        #[serde(rename = "Key")]
        key: String,
    },
}

#[async_trait]
impl HttpService for CheckedResponses {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has = |name: &str| {
            request
                .uri()
                .query()
                .unwrap_or_default()
                .split('&')
                .any(|parameter| parameter.trim_end_matches('=') == name)
        };
        let deletion = has("delete").then(|| request.body().clone());
        let has_token = ["uploads", "list-type=2", "comp=list"].into_iter().any(has);
        let is_get = request.method() == "GET";
        let response = self.0.execute(request).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        if is_get && announced_bytes(&response) > MAX_BODY_BYTES {
            return Err(invalid("the response announces an impossible length"));
        }
        if deletion.is_none() && !has_token {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let document = read_document(body).await?;
        match deletion {
            Some(request) => check_deletion(
                &read_document(HttpResponseBody::new(request)).await?,
                &document,
            )?,
            None => check_tokens(&document)?,
        }
        Ok(HttpResponse::from_parts(head, document.into()))
    }
}

fn invalid(reason: impl ToString) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, reason.to_string().into())
}

/// The length of the body, or the last position of its range if that is larger.
fn announced_bytes(response: &HttpResponse) -> u64 {
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    let last = header("content-range").and_then(|range| range.split(['-', '/']).nth(1));
    header("content-length")
        .into_iter()
        .chain(last)
        .filter_map(|number| number.parse().ok())
        .max()
        .unwrap_or(0)
}

async fn read_document(body: HttpResponseBody) -> Result<Bytes, HttpError> {
    let mut chunks = body.bytes_stream();
    let mut document = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        document.extend_from_slice(&chunk);
        if document.len() > MAX_DOCUMENT_BYTES {
            return Err(invalid(format!(
                "the response is longer than {MAX_DOCUMENT_BYTES} bytes"
            )));
        }
    }
    Ok(document.into())
}

fn check_deletion(request: &[u8], response: &[u8]) -> Result<(), HttpError> {
    let request = String::from_utf8_lossy(request);
    let requested: Vec<_> = request
        .split("<Key>")
        .filter_map(|rest| quick_xml::escape::unescape(rest.split_once("</Key>")?.0).ok())
        .collect();
    let result: DeleteResult = quick_xml::de::from_reader(response).map_err(invalid)?;
    let is_unknown = |outcome: &DeleteOutcome| match outcome {
        DeleteOutcome::Error { key } => !requested.iter().any(|known| known == key),
        DeleteOutcome::Deleted {} => false,
    };
    if result.outcomes.iter().any(is_unknown) {
        return Err(invalid(
            "the response to a bulk delete names a key that was not requested",
        ));
    }
    Ok(())
}

/// `object_store` itself reports a document that is no XML.
fn check_tokens(document: &[u8]) -> Result<(), HttpError> {
    let mut reader = quick_xml::Reader::from_reader(document);
    loop {
        match reader.read_event() {
            Ok(Event::Start(start))
                if matches!(
                    start.local_name().as_ref(),
                    "UploadId" | "NextContinuationToken" | "NextMarker"
                ) =>
            {
                let span = reader.read_to_end(start.name()).map_err(invalid)?;
                if span.end.saturating_sub(span.start) > MAX_TOKEN_BYTES {
                    return Err(invalid("the response has a token that fits no URL"));
                }
            }
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_announced_length_includes_the_range() {
        for (name, value, bytes) in [
            ("content-length", "7", 7),
            ("content-range", "bytes 0-18446744073709551615/9", u64::MAX),
        ] {
            let mut response = HttpResponse::new(Bytes::new().into());
            response.headers_mut().insert(name, value.parse().unwrap());
            assert_eq!(announced_bytes(&response), bytes);
        }
    }
}
