//! A request as a frame, and a frame as a response: the same for a connection of either kind.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_wire::api::codec_version;
use strandline_wire::{ApiId, ApiKey, StrBytes};
use tokio::io::{AsyncRead, AsyncReadExt};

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

/// The whole frame, its length in front.
pub(crate) fn encode_request(
    key: ApiId,
    version: i16,
    correlation_id: i32,
    client_id: StrBytes,
    request: &impl Encodable,
) -> Result<Bytes, String> {
    let header = RequestHeader::default()
        .with_request_api_key(key.code())
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(client_id));
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header
        .encode(&mut frame, key.request_header_version(version))
        .and_then(|()| request.encode(&mut frame, layout(key, version)))
        .map_err(|e| format!("the request cannot be encoded: {e}"))?;
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame.freeze())
}

/// The response in a frame without its length, which must belong to this request.
pub(crate) fn decode_response<T: Decodable>(
    key: ApiId,
    version: i16,
    correlation_id: i32,
    mut body: Bytes,
) -> Result<T, String> {
    let header = ResponseHeader::decode(&mut body, key.response_header_version(version))
        .map_err(|e| e.to_string())?;
    if header.correlation_id != correlation_id {
        return Err("it belongs to another request".into());
    }
    let response = T::decode(&mut body, layout(key, version)).map_err(|e| e.to_string())?;
    if body.has_remaining() {
        return Err("bytes are left over".into());
    }
    Ok(response)
}

pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = stream.read_i32().await?;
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
    use super::*;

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
