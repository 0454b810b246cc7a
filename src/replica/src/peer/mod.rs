//! Strandline's own requests between brokers, as CBOR in a tagged field of an empty
//! AddPartitionsToTxn (`docs/FORMATS.md`). This version of that API needs `ClusterAction`.
//!
//! Every request may arrive twice. A request to this broker takes the same path, without a socket.

mod below_level_4;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use minicbor::bytes::ByteVec;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};
use strandline_client::ClientError;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_types::BrokerId;
use strandline_wire::ApiKey;
use thiserror::Error;

use crate::BrokerConnections;

const CARRIER: (ApiKey, i16) = (ApiKey::AddPartitionsToTxn, 5);
const TAG: i32 = 10_004;
/// Of a request or a response that crosses the network.
const MAX_BYTES: usize = 64 << 20;
/// A request may have one CBOR item for so many bytes of its limit. An item of one byte can take
/// dozens of bytes in memory.
const BYTES_PER_ITEM: usize = 4;
/// Enough for a broker's report on 300 000 partitions. A kind with larger requests has their limit.
const MAX_RESPONSE_ITEMS: usize = 1 << 22;
/// A broker works on a request no longer than this, whatever its deadline.
const MAX_DEADLINE: Duration = Duration::from_secs(60);

pub trait PeerRequest: Encode<()> + for<'a> Decode<'a, ()> + Sync {
    /// The number on the wire. Never reuse one.
    const KIND: u16;
    /// Decoding can multiply the bytes of a request, so only the kinds that need more have more.
    const MAX_BYTES: usize = 1 << 20;
    type Response: Encode<()> + for<'a> Decode<'a, ()>;
}

/// Finds the handler of a request.
pub trait PeerServer: Send + Sync {
    fn serve(self: Arc<Self>, kind: u16, body: &[u8]) -> BoxFuture<'_, Result<Vec<u8>, PeerError>>;
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PeerError {
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error(transparent)]
    Connection(#[from] ClientError),
    #[error("the broker runs an older release, or denies ClusterAction")]
    Unsupported,
    #[error("a message of {0} bytes exceeds the limit of {1}")]
    TooLarge(usize, usize),
    #[error(transparent)]
    Malformed(#[from] minicbor::decode::Error),
    /// The handler's own error.
    #[error("{0}")]
    Failed(String),
    #[doc(hidden)]
    #[error("a message has more than {0} elements")]
    TooManyItems(usize),
}

#[derive(Debug, PartialEq, Encode, Decode)]
struct Message {
    #[n(0)]
    kind: u16,
    #[n(1)]
    deadline: Duration,
    #[n(2)]
    body: ByteVec,
}

/// The body of a response, or the text of an error.
type Reply = Result<ByteVec, String>;

pub fn to_bytes(message: &impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(message).unwrap_or_default()
}

/// One row of a [`PeerServer`].
pub async fn serve<R: PeerRequest, E: ToString, F>(
    body: &[u8],
    handler: impl FnOnce(R) -> F,
) -> Result<Vec<u8>, PeerError>
where
    F: Future<Output = Result<R::Response, E>>,
{
    check_items(
        within_limit(body, R::MAX_BYTES)?,
        R::MAX_BYTES / BYTES_PER_ITEM,
    )?;
    match handler(minicbor::decode(body)?).await {
        Ok(response) => Ok(to_bytes(&response)),
        Err(error) => Err(PeerError::Failed(error.to_string())),
    }
}

/// `None` if `request` is an ordinary AddPartitionsToTxn. The caller has authorized it.
pub async fn respond(
    server: Arc<dyn PeerServer>,
    request: &AddPartitionsToTxnRequest,
) -> Option<AddPartitionsToTxnResponse> {
    let Some(field) = request.unknown_tagged_fields.get(&TAG) else {
        let message = below_level_4::decode_request(request)?;
        let served = run(server, &message).await;
        return Some(below_level_4::encode_response(message.kind, served));
    };
    let served = async {
        let message = minicbor::decode(within_limit(field, MAX_BYTES)?)?;
        within_limit(run(server, &message).await?, MAX_BYTES)
    };
    let reply: Reply = served.await.map(Into::into).map_err(|e| e.to_string());
    let response = AddPartitionsToTxnResponse::default();
    Some(response.with_unknown_tagged_field(TAG, to_bytes(&reply).into()))
}

async fn run(server: Arc<dyn PeerServer>, message: &Message) -> Result<Vec<u8>, PeerError> {
    let deadline = message.deadline.min(MAX_DEADLINE);
    let served = tokio::time::timeout(deadline, server.serve(message.kind, &message.body));
    served.await.map_err(|_| PeerError::TimedOut(deadline))?
}

fn within_limit<B: AsRef<[u8]>>(bytes: B, limit: usize) -> Result<B, PeerError> {
    let length = bytes.as_ref().len();
    (length <= limit)
        .then_some(bytes)
        .ok_or(PeerError::TooLarge(length, limit))
}

fn decode_response<R: PeerRequest>(body: &[u8]) -> Result<R::Response, PeerError> {
    check_items(body, MAX_RESPONSE_ITEMS.max(R::MAX_BYTES / BYTES_PER_ITEM))?;
    Ok(minicbor::decode(body)?)
}

/// Counts the values, arrays and maps of a body at every depth, and allocates nothing.
fn check_items(body: &[u8], limit: usize) -> Result<(), PeerError> {
    let mut decoder = Decoder::new(body);
    for _ in 0..=limit {
        if decoder.position() >= body.len() {
            return Ok(());
        }
        match decoder.datatype()? {
            Type::Array | Type::ArrayIndef => _ = decoder.array()?,
            Type::Map | Type::MapIndef => _ = decoder.map()?,
            Type::Tag => _ = decoder.tag()?,
            Type::Break => decoder.set_position(decoder.position() + 1),
            _ => decoder.skip()?,
        }
    }
    Err(PeerError::TooManyItems(limit))
}

impl BrokerConnections {
    /// Sends a request to a broker, which may be this one. The deadline includes the connection.
    pub async fn request<R: PeerRequest>(
        &self,
        broker: BrokerId,
        request: &R,
        deadline: Duration,
    ) -> Result<R::Response, PeerError> {
        let message = Message {
            kind: R::KIND,
            deadline,
            body: to_bytes(request).into(),
        };
        let response =
            tokio::time::timeout(deadline, Box::pin(self.deliver(broker, message))).await;
        let body = response.map_err(|_| PeerError::TimedOut(deadline))??;
        decode_response::<R>(&body)
    }

    async fn deliver(&self, broker: BrokerId, message: Message) -> Result<Vec<u8>, PeerError> {
        if broker.0 == self.node.id()
            && let Some(server) = self.server.get().and_then(std::sync::Weak::upgrade)
        {
            return run(server, &message).await;
        }
        if self.node.quorum.image().feature_level(STRANDLINE_VERSION) < LEVEL_4 {
            let request = below_level_4::encode_request(&message)?;
            let response = self
                .call(broker, CARRIER, &request, message.deadline)
                .await?;
            return below_level_4::decode_response(message.kind, &response);
        }
        let field = within_limit(to_bytes(&message), MAX_BYTES)?.into();
        let request = AddPartitionsToTxnRequest::default().with_unknown_tagged_field(TAG, field);
        let response: AddPartitionsToTxnResponse = self
            .call(broker, CARRIER, &request, message.deadline)
            .await?;
        let field = response.unknown_tagged_fields.get(&TAG);
        let reply: Reply = minicbor::decode(field.ok_or(PeerError::Unsupported)?)?;
        reply.map(Into::into).map_err(PeerError::Failed)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::FutureExt;

    use super::*;

    impl PeerRequest for Vec<u8> {
        const KIND: u16 = 0;
        type Response = ();
    }

    /// Kind 0 never ends. Any other kind gets as many MiB.
    struct Stub;

    impl PeerServer for Stub {
        fn serve(
            self: Arc<Self>,
            kind: u16,
            _: &[u8],
        ) -> BoxFuture<'_, Result<Vec<u8>, PeerError>> {
            match kind {
                0 => std::future::pending().boxed(),
                _ => std::future::ready(Ok(vec![0; usize::from(kind) << 20])).boxed(),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_has_a_deadline_and_a_size_limit() {
        let message = |kind, body_bytes| {
            to_bytes(&Message {
                kind,
                deadline: Duration::MAX,
                body: vec![0; body_bytes].into(),
            })
        };
        for (field, expected) in [
            (message(1, 0), "1048576 bytes"),
            (message(0, 0), "no response within 60s"),
            (message(65, 0), "exceeds the limit"),
            (message(1, MAX_BYTES), "exceeds the limit"),
            (Vec::new(), "end of input"),
        ] {
            let request =
                AddPartitionsToTxnRequest::default().with_unknown_tagged_field(TAG, field.into());
            let response = respond(Arc::new(Stub), &request).await.unwrap();
            let reply: Reply = minicbor::decode(&response.unknown_tagged_fields[&TAG]).unwrap();
            let text = reply.map_or_else(|error| error, |body| format!("{} bytes", body.len()));
            assert!(text.contains(expected), "{text}");
        }
        let body = to_bytes(&vec![0_u8; <Vec<u8> as PeerRequest>::MAX_BYTES]);
        let served = serve(&body, async |_: Vec<u8>| Ok::<_, Infallible>(())).await;
        assert!(matches!(served, Err(PeerError::TooLarge(..))));
        let ordinary = AddPartitionsToTxnRequest::default();
        assert!(respond(Arc::new(Stub), &ordinary).await.is_none());
    }

    type Entries = Vec<(i64, i16, String, i32)>;

    impl PeerRequest for Entries {
        const KIND: u16 = 0;
        type Response = usize;
    }

    #[tokio::test]
    async fn a_request_of_countless_small_entries_is_not_decoded() {
        // The list is one item, and each entry has five.
        let most = (<Entries as PeerRequest>::MAX_BYTES / BYTES_PER_ITEM - 1) / 5;
        let served = async |count| {
            let body = to_bytes(&vec![(0, 0, "", 0); count]);
            serve(&body, async |entries: Entries| {
                Ok::<_, Infallible>(entries.len())
            })
            .await
        };
        assert_eq!(served(most).await.unwrap(), to_bytes(&most));
        assert!(matches!(
            served(most + 1).await,
            Err(PeerError::TooManyItems(_))
        ));
    }

    impl PeerRequest for bool {
        const KIND: u16 = 0;
        type Response = Vec<bool>;
    }

    #[test]
    fn a_response_of_countless_small_entries_is_not_decoded() {
        let decoded = |count| decode_response::<bool>(&to_bytes(&vec![true; count]));
        let most = MAX_RESPONSE_ITEMS - 1;
        assert_eq!(decoded(most).unwrap().len(), most);
        assert!(matches!(decoded(most + 1), Err(PeerError::TooManyItems(_))));
    }
}
