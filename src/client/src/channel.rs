//! A [`Connection`] that several callers share. Kafka responds in the order of the requests, so one
//! queue of waiting callers is enough.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Request, VersionRange};
use strandline_security::{ClientSecurity, ReadHalf, WriteHalf};
use strandline_types::sync::Mutex;
use strandline_wire::{ApiId, ApiKey, ErrorCode, StrBytes};
use tokio::io::BufReader;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::framing::{Codec, LIST_OFFSETS, read_frame, write_frame};
use crate::{ClientError, Connection};

/// Requests that wait to be written.
const QUEUE: usize = 64;
/// Time-out of the connection and the first requests: the kernel's own limit is minutes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

type Waiting = Arc<Mutex<VecDeque<oneshot::Sender<Bytes>>>>;

struct Outgoing {
    frame: Bytes,
    /// `None`: the broker will not answer.
    answer: Option<oneshot::Sender<Bytes>>,
}

fn key_of<R: Request>() -> ApiId {
    ApiId::from_code(R::KEY).expect("a request's own key is known")
}

/// A connection to one broker, with the versions that it speaks. Clones share it; it ends with the last of them.
#[derive(Clone)]
pub struct Channel {
    inner: Arc<Inner>,
}

struct Inner {
    codec: Codec,
    outgoing: mpsc::Sender<Outgoing>,
    versions: HashMap<i16, VersionRange>,
    /// Levels of the cluster's finalized features when the connection began.
    features: HashMap<String, i16>,
    closed: CancellationToken,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Channel {
    /// Connects, logs in where the listener asks for it, and asks which versions the broker speaks.
    pub async fn open(
        address: &str,
        client_id: &str,
        security: &ClientSecurity,
    ) -> Result<Self, ClientError> {
        let connection = Connection::open_within(address, security, CONNECT_TIMEOUT).await;
        let mut connection = connection.map_err(ClientError::without_retry_of_tls)?;
        connection.codec.client_id = StrBytes::from_string(client_id.to_owned());
        let answer = tokio::time::timeout(CONNECT_TIMEOUT, ask_versions(&mut connection)).await;
        let answer = match answer.map(|answer| answer.map_err(ClientError::without_retry_of_tls)) {
            Err(_) => Err(connection.codec.failed(io::ErrorKind::TimedOut)),
            Ok(Err(ClientError::Io { .. })) => Err(connection.codec.closed()),
            Ok(answer) => answer,
        }?;
        let ranges = answer.api_keys.iter().map(|api| {
            let range = VersionRange {
                min: api.min_version,
                max: api.max_version,
            };
            (api.api_key, range)
        });
        let features = answer.finalized_features.iter();
        let features = features.map(|each| (each.name.to_string(), each.max_version_level));
        let (outgoing, queue) = mpsc::channel(QUEUE);
        let closed = CancellationToken::new();
        let waiting = Waiting::default();
        let writing = write_all(connection.writer, queue, waiting.clone(), closed.clone());
        #[expect(clippy::disallowed_methods, reason = "end at `closed`")]
        {
            tokio::spawn(writing);
            tokio::spawn(read_all(connection.reader, waiting, closed.clone()));
        }
        let inner = Inner {
            codec: connection.codec,
            outgoing,
            versions: ranges.collect(),
            features: features.collect(),
            closed,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Whether another channel must take over: this one has ended, or its login is about to.
    pub fn is_closed(&self) -> bool {
        self.inner.codec.is_old() || self.inner.closed.is_cancelled()
    }

    /// The versions of every API that the broker knows, by key.
    pub fn versions(&self) -> &HashMap<i16, VersionRange> {
        &self.inner.versions
    }

    /// The finalized level of a feature such as `transaction.version`; 0 where the cluster has not finalized the feature.
    pub fn finalized_level(&self, feature: &str) -> i16 {
        self.inner.features.get(feature).copied().unwrap_or(0)
    }

    /// The newest version that both sides know.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        let theirs = self.inner.versions.get(&R::KEY);
        let newest = if R::KEY == ApiKey::ListOffsets as i16 {
            LIST_OFFSETS
        } else {
            R::VERSIONS.max
        };
        let common = theirs
            .map(|range| (R::VERSIONS.min.max(range.min), newest.min(range.max)))
            .filter(|(min, max)| min <= max);
        let unknown = || ClientError::UnsupportedApi {
            api: format!("{:?}", key_of::<R>()),
        };
        common.map(|(_, max)| max).ok_or_else(unknown)
    }

    /// Sends a request in the newest version that both sides know and waits for its answer.
    pub async fn call<R: Request>(
        &self,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let version = self.version_of::<R>()?;
        self.call_version(request, version, limit).await
    }

    pub async fn call_version<R: Request>(
        &self,
        request: &R,
        version: i16,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let calling = async { self.begin(request, version).await?.await };
        let calling = tokio::time::timeout(limit, calling).await;
        calling.map_err(|_| self.late::<R>(limit))?
    }

    /// Sends a request; the future is its answer. Requests that were begun one after the other arrive in that order.
    pub async fn begin<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<impl Future<Output = Result<R::Response, ClientError>> + use<R>, ClientError> {
        let (frame, sent) = self.inner.codec.encode(key_of::<R>(), version, request)?;
        let (answer, answered) = oneshot::channel();
        self.send(frame, Some(answer)).await?;
        let inner = self.inner.clone();
        Ok(async move {
            let body = answered.await.map_err(|_| inner.codec.closed())?;
            inner.codec.decode(sent, body)
        })
    }

    /// The error of a request that was not answered in time.
    pub fn late<R: Request>(&self, limit: Duration) -> ClientError {
        let api = std::any::type_name::<R>().rsplit("::").next();
        ClientError::TimedOut {
            address: self.inner.codec.address.clone(),
            api: api.unwrap_or("?").to_owned(),
            waited: limit,
        }
    }

    /// Sends a request that is not answered (`acks=0`).
    pub async fn tell_version<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<(), ClientError> {
        let (frame, _) = self.inner.codec.encode(key_of::<R>(), version, request)?;
        self.send(frame, None).await
    }

    async fn send(
        &self,
        frame: Bytes,
        answer: Option<oneshot::Sender<Bytes>>,
    ) -> Result<(), ClientError> {
        let sent = self.inner.outgoing.send(Outgoing { frame, answer }).await;
        sent.map_err(|_| self.inner.codec.closed())
    }
}

async fn ask_versions(connection: &mut Connection) -> Result<m::ApiVersionsResponse, ClientError> {
    let request = m::ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("strandline"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let key = ApiKey::ApiVersions;
    let mut answer: m::ApiVersionsResponse = connection.call(key, 3, &request).await?;
    if answer.error_code == ErrorCode::UnsupportedVersion.code() {
        let request = m::ApiVersionsRequest::default();
        answer = connection.call(key, 0, &request).await?;
    }
    crate::error::check("ApiVersions", answer.error_code, None)?;
    Ok(answer)
}

async fn write_all(
    mut stream: WriteHalf,
    mut queue: mpsc::Receiver<Outgoing>,
    waiting: Waiting,
    closed: CancellationToken,
) {
    loop {
        let next = tokio::select! {
            () = closed.cancelled() => return,
            next = queue.recv() => next,
        };
        let Some(next) = next else { return };
        if let Some(answer) = next.answer {
            waiting.lock().push_back(answer);
        }
        if write_frame(&mut stream, &next.frame).await.is_err() {
            closed.cancel();
            return;
        }
    }
}

async fn read_all(mut stream: BufReader<ReadHalf>, waiting: Waiting, closed: CancellationToken) {
    loop {
        let frame = tokio::select! {
            () = closed.cancelled() => break,
            frame = read_frame(&mut stream) => frame,
        };
        let Ok(frame) = frame else { break };
        let next = waiting.lock().pop_front();
        match next {
            // The caller may have stopped waiting.
            Some(answer) => {
                let _ = answer.send(frame);
            }
            None => break,
        }
    }
    closed.cancel();
    // No answer can come any more: fail all callers that wait.
    waiting.lock().clear();
}
