//! Replaces a store's connection pools when one connection seems dead.
//!
//! After the store's address has moved, every pooled connection is dead, and each would cost a
//! request its whole time-out. New connections resolve the name again.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};
use strandline_types::sync::Mutex;

/// A GET or HEAD without a response for this long goes on, but later requests use new connections.
const SUSPICIOUS_SILENCE: Duration = Duration::from_secs(2);

/// Counts the replacements of all pools of one store.
#[derive(Clone, Debug, Default)]
pub(super) struct PoolGeneration(Arc<AtomicU64>);

impl PoolGeneration {
    pub(super) fn current(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Many requests may report one generation; it is replaced once.
    pub(super) fn retire(&self, generation: u64) {
        self.0.fetch_max(generation + 1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct Pool {
    options: ClientOptions,
    wanted: PoolGeneration,
    current: Mutex<(u64, HttpClient)>,
}

impl Pool {
    pub(super) fn new(
        options: &ClientOptions,
        wanted: PoolGeneration,
    ) -> object_store::Result<Self> {
        Ok(Self {
            current: Mutex::new((0, ReqwestConnector::default().connect(options)?)),
            options: options.clone(),
            wanted,
        })
    }

    fn client(&self) -> (u64, HttpClient) {
        let mut current = self.current.lock();
        let wanted = self.wanted.current();
        // If the system's certificates cannot be read just now, the old client stays.
        if current.0 < wanted
            && let Ok(client) = ReqwestConnector::default().connect(&self.options)
        {
            *current = (wanted, client);
        }
        current.clone()
    }
}

#[async_trait]
impl HttpService for Pool {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (generation, client) = self.client();
        let is_read = request.method().is_safe();
        let mut response = std::pin::pin!(client.execute(request));
        let response = tokio::select! {
            response = &mut response => response,
            () = tokio::time::sleep(SUSPICIOUS_SILENCE), if is_read => {
                self.wanted.retire(generation);
                response.await
            }
        };
        let pools = self.wanted.clone();
        let failed = move |error: HttpError| {
            if error.kind() == HttpErrorKind::Timeout {
                pools.retire(generation);
            }
            with_cause(error)
        };
        let response = response.map_err(&failed)?;
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}

/// Adds the innermost cause to the text: it tells a bad certificate from an unknown name or a closed port.
fn with_cause(error: HttpError) -> HttpError {
    let chain = std::iter::successors(error.source(), |&cause| cause.source());
    let texts: Vec<String> = chain.map(ToString::to_string).collect();
    let [outer, .., cause] = &texts[..] else {
        return error;
    };
    HttpError::new_boxed(error.kind(), format!("{outer}: {cause}").into())
}
