//! The one exchange of frames under [`Connection`](crate::Connection), [`Channel`](crate::Channel)
//! and SASL: correlation ids, headers, and the errors that name the broker.

use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_wire::api::codec_version;
use strandline_wire::primitive::DecodeError;
use strandline_wire::schema::check_response;
use strandline_wire::{ApiId, ApiKey, StrBytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::ClientError;
use crate::error::TlsAlert;

/// Largest answer that is read.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The newest version of ListOffsets, which `kafka-protocol` does not know.
pub(crate) const LIST_OFFSETS: i16 = 11;

/// The version whose layout a message has. The other versions that `kafka-protocol` does not know have layouts of their own,
/// and are not sent.
fn layout(key: ApiId, version: i16) -> i16 {
    match key {
        ApiId::Known(ApiKey::ListOffsets) => codec_version(key, version),
        _ => version,
    }
}

/// Encodes the requests of one connection, and decodes their responses.
pub(crate) struct Codec {
    pub address: String,
    pub client_id: StrBytes,
    /// From then on the session is too old (KIP-368), and another connection must take over.
    pub replace_at: Option<Instant>,
    next_id: AtomicI32,
}

/// A request whose response is still to come.
#[derive(Clone, Copy)]
pub(crate) struct InFlight {
    key: ApiId,
    version: i16,
    correlation_id: i32,
}

impl Codec {
    pub fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            client_id: StrBytes::from_static_str("strandline"),
            replace_at: None,
            next_id: AtomicI32::new(0),
        }
    }

    /// The frame has its length in front.
    pub fn encode(
        &self,
        key: ApiId,
        version: i16,
        request: &impl Encodable,
    ) -> Result<(Bytes, InFlight), ClientError> {
        let correlation_id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let header = RequestHeader::default()
            .with_request_api_key(key.code())
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        header
            .encode(&mut frame, key.request_header_version(version))
            .and_then(|()| request.encode(&mut frame, layout(key, version)))
            .map_err(|e| self.malformed(format!("the request cannot be encoded: {e}")))?;
        let length = frame.len() as i32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let sent = InFlight {
            key,
            version,
            correlation_id,
        };
        Ok((frame.freeze(), sent))
    }

    /// `body` is a frame without its length.
    pub fn decode<T: Decodable>(&self, sent: InFlight, mut body: Bytes) -> Result<T, ClientError> {
        let header_version = sent.key.response_header_version(sent.version);
        let header = ResponseHeader::decode(&mut body, header_version);
        if header.map_err(|e| self.malformed(e))?.correlation_id != sent.correlation_id {
            return Err(self.malformed("it belongs to another request"));
        }
        // `kafka-protocol` allocates for the count of an array before it reads an element.
        match check_response(sent.key.code(), sent.version, &body) {
            Ok(()) | Err(DecodeError::Unsupported) => {}
            Err(error) => return Err(self.malformed(error)),
        }
        let response = T::decode(&mut body, layout(sent.key, sent.version));
        let response = response.map_err(|e| self.malformed(e))?;
        if body.has_remaining() {
            return Err(self.malformed("bytes are left over"));
        }
        Ok(response)
    }

    pub fn is_old(&self) -> bool {
        self.replace_at.is_some_and(|at| at <= Instant::now())
    }

    pub fn malformed(&self, reason: impl Display) -> ClientError {
        ClientError::Decode {
            address: self.address.clone(),
            reason: reason.to_string(),
        }
    }

    pub fn failed(&self, source: impl Into<io::Error>) -> ClientError {
        ClientError::Io {
            address: self.address.clone(),
            source: source.into(),
        }
    }

    pub fn closed(&self) -> ClientError {
        let address = self.address.clone();
        ClientError::Closed { address }
    }

    pub fn rejected(&self, reason: String) -> ClientError {
        let address = self.address.clone();
        ClientError::Authentication { address, reason }
    }
}

pub(crate) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame: &[u8],
) -> io::Result<()> {
    stream.write_all(frame).await?;
    stream.flush().await
}

pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = stream.read_i32().await?;
    // The record type and the version of a TLS alert. As a length, they exceed the limit.
    if let [21, 3, 0..=4, 0] = length.to_be_bytes() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, TlsAlert));
    }
    let length = usize::try_from(length)
        .ok()
        .filter(|l| *l <= MAX_RESPONSE_BYTES)
        .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
    // Not filled with zeros first: a follower receives all its records here.
    let mut body = Vec::with_capacity(length);
    let mut rest = stream.take(length as u64);
    while body.len() < length {
        if rest.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(body.into())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

    use super::*;

    #[test]
    fn a_count_beyond_the_response_allocates_nothing() {
        let codec = Codec::new("source");
        let request = MetadataRequest::default();
        let (_, sent) = codec.encode(ApiKey::Metadata.into(), 1, &request).unwrap();
        let body = Bytes::from_static(b"\0\0\0\0\x7f\xff\xff\xff");
        let decoded = codec.decode::<MetadataResponse>(sent, body);
        assert!(matches!(decoded, Err(ClientError::Decode { .. })));
    }

    #[test]
    fn a_response_of_countless_small_elements_is_not_decoded() {
        let codec = Codec::new("source");
        let request = MetadataRequest::default();
        let (_, sent) = codec.encode(ApiKey::Metadata.into(), 1, &request).unwrap();
        // No brokers, a controller, and topics of nine zero bytes each.
        let count = (1 << 23) + 1;
        let mut body = vec![0; 16 + 9 * count];
        body[12..16].copy_from_slice(&(count as i32).to_be_bytes());
        let decoded = codec.decode::<MetadataResponse>(sent, body.into());
        assert!(decoded.is_err_and(|error| error.to_string().contains("more elements")));
    }

    #[tokio::test]
    async fn frames_end_at_their_length_wherever_the_stream_is_split() {
        let bytes = b"\0\0\0\x03one\0\0\0\0\0\0\0\x05three\0\0\0\x09torn";
        for at in 0..bytes.len() {
            let (first, second) = bytes.split_at(at);
            let mut stream = AsyncReadExt::chain(first, second);
            for wanted in ["one", "", "three"] {
                assert_eq!(read_frame(&mut stream).await.unwrap(), wanted, "{at}");
            }
            let torn = read_frame(&mut stream).await.unwrap_err();
            assert_eq!(torn.kind(), io::ErrorKind::UnexpectedEof, "{at}");
        }
    }
}
