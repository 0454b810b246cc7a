//! An offender that has many connections under one client id.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_tests::{TestBroker, eventually, frame_from};
use strandline_wire::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::limits::memory_limits::read_answer;

/// A request of any version, as it goes over the wire.
pub(super) fn frame_of(client_id: &str, key: ApiKey, version: i16, body: &impl Encodable) -> Bytes {
    let mut frame = frame_from(Some(client_id), key, version, body).to_vec();
    if key.request_header_version(version) >= 2 {
        // The header's number of tagged fields.
        frame.insert(14 + client_id.len(), 0);
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
    }
    frame.into()
}

/// Sends one request on a new connection.
pub(super) async fn call_as<T: Decodable>(
    broker: &TestBroker,
    client_id: &str,
    (key, version): (ApiKey, i16),
    body: &impl Encodable,
) -> T {
    let mut stream = TcpStream::connect(broker.address()).await.unwrap();
    let request = frame_of(client_id, key, version, body);
    stream.write_all(&request).await.unwrap();
    let mut response = read_answer(&mut stream).await;
    if key.response_header_version(version) >= 1 {
        response.advance(1);
    }
    T::decode(&mut response, version).unwrap()
}

/// Connections that each send the next request as soon as they have a response, until this is dropped.
pub(super) struct Job {
    connections: usize,
    responses: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Job {
    /// `request` gets a new number for each request.
    pub(super) async fn start(
        address: &str,
        connections: usize,
        request: impl Fn(usize) -> Bytes + Clone + Send + 'static,
    ) -> Self {
        let responses = Arc::<AtomicUsize>::default();
        let mut streams = Vec::new();
        for _ in 0..connections {
            streams.push(TcpStream::connect(address).await.unwrap());
        }
        let mut tasks = JoinSet::new();
        for (first, mut stream) in streams.into_iter().enumerate() {
            let request = request.clone();
            let responses = responses.clone();
            tasks.spawn(async move {
                for number in (first..).step_by(connections) {
                    let frame = request(number);
                    let exchange = async {
                        stream.write_all(&frame).await?;
                        let length = stream.read_u32().await?;
                        stream.read_exact(&mut vec![0; length as usize]).await
                    };
                    if exchange.await.is_err() {
                        return;
                    }
                    responses.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        Self {
            connections,
            responses,
            _tasks: tasks,
        }
    }

    pub(super) fn responses(&self) -> usize {
        self.responses.load(Ordering::Relaxed)
    }

    /// Each response has its own time limit.
    pub(super) async fn wait_for_responses(&self, count: usize) {
        for next in 1..=count {
            eventually("the job gets a response", || async {
                (self.responses() >= next).then_some(())
            })
            .await;
        }
    }

    /// In a queue by arrival, `request` would end only after one response to each connection of the
    /// job. A busy machine can delay any one attempt, so the first that overtakes the job counts.
    pub(super) async fn expect_overtaken_by(&self, request: impl AsyncFn()) {
        self.wait_for_responses(self.connections / 4).await;
        eventually("another client overtakes the job", || async {
            let before = self.responses();
            request().await;
            let meanwhile = self.responses() - before;
            (meanwhile < self.connections / 4).then_some(())
        })
        .await;
    }
}
