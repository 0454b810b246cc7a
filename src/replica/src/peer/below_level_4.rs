//! The requests between brokers below level 4, where each of the first four kinds has its own tag.

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ProducerId, TopicName,
};
use minicbor::bytes::{ByteSlice, ByteVec};
use strandline_wire::{ErrorCode, text};

use super::{MAX_DEADLINE, Message, PeerError, to_bytes};

const FIRST_TAG: i32 = 10_000;
/// The request is in the carrier's own fields, and the response is no CBOR.
const STATUSES: u16 = 0;
const RECOVERY: u16 = 1;
/// The request is empty, or the byte 1.
const REPORT: u16 = 2;
const CONSOLE: u16 = 3;

/// A producer's id and epoch, a topic and a partition.
type Open = (i64, i16, String, i32);

fn tag(kind: u16) -> i32 {
    FIRST_TAG + i32::from(kind)
}

/// The variant of the response that carries an error.
fn error_variant(kind: u16) -> Option<u8> {
    match kind {
        RECOVERY => Some(1),
        CONSOLE => Some(0),
        _ => None,
    }
}

pub(super) fn encode_request(message: &Message) -> Result<AddPartitionsToTxnRequest, PeerError> {
    let mut request = AddPartitionsToTxnRequest::default();
    let field = match message.kind {
        STATUSES => {
            let open: Vec<Open> = minicbor::decode(&message.body)?;
            request.transactions = open.into_iter().map(transaction).collect();
            Bytes::new()
        }
        REPORT => minicbor::decode::<bool>(&message.body)?
            .then_some(1)
            .into_iter()
            .collect(),
        RECOVERY | CONSOLE => Bytes::copy_from_slice(&message.body),
        _ => return Err(PeerError::Unsupported),
    };
    Ok(request.with_unknown_tagged_field(tag(message.kind), field))
}

fn transaction((id, epoch, topic, partition): Open) -> AddPartitionsToTxnTransaction {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(TopicName(text(&*topic)))
        .with_partitions(vec![partition]);
    AddPartitionsToTxnTransaction::default()
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
        .with_verify_only(true)
        .with_topics(vec![topic])
}

pub(super) fn decode_request(request: &AddPartitionsToTxnRequest) -> Option<Message> {
    let (kind, field) = (STATUSES..=CONSOLE)
        .find_map(|kind| Some((kind, request.unknown_tagged_fields.get(&tag(kind))?)))?;
    let open = |transaction: &AddPartitionsToTxnTransaction| {
        let topic = transaction.topics.first()?;
        let partition = *topic.partitions.first()?;
        Some((
            transaction.producer_id.0,
            transaction.producer_epoch,
            topic.name.to_string(),
            partition,
        ))
    };
    let body = match kind {
        // `None` is a malformed body.
        STATUSES => to_bytes(
            &request
                .transactions
                .iter()
                .map(open)
                .collect::<Option<Vec<Open>>>(),
        ),
        REPORT => to_bytes(&(**field == [1])),
        _ => field.to_vec(),
    };
    Some(Message {
        kind,
        deadline: MAX_DEADLINE,
        body: body.into(),
    })
}

pub(super) fn encode_response(
    kind: u16,
    served: Result<Vec<u8>, PeerError>,
) -> AddPartitionsToTxnResponse {
    let field = match served {
        Ok(body) if kind == STATUSES => minicbor::decode::<ByteVec>(&body).ok().map(Into::into),
        Ok(body) => Some(body),
        Err(error) => error_variant(kind).map(|variant| to_bytes(&(variant, (error.to_string(),)))),
    };
    let response = AddPartitionsToTxnResponse::default();
    match field {
        Some(field) => response.with_unknown_tagged_field(tag(kind), field.into()),
        None => response.with_error_code(ErrorCode::InvalidRequest.code()),
    }
}

pub(super) fn decode_response(
    kind: u16,
    response: &AddPartitionsToTxnResponse,
) -> Result<Vec<u8>, PeerError> {
    let field = response.unknown_tagged_fields.get(&tag(kind));
    let field: &[u8] = field.ok_or(PeerError::Unsupported)?;
    if kind == STATUSES {
        return Ok(to_bytes(&<&ByteSlice>::from(field)));
    }
    match minicbor::decode::<(u8, (String,))>(field) {
        Ok((variant, (reason,))) if Some(variant) == error_variant(kind) => {
            Err(PeerError::Failed(reason))
        }
        _ => Ok(field.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_the_bytes_of_the_releases() {
        let open: Vec<Open> = vec![(7, 1, "t".into(), 2)];
        for (kind, body, field) in [
            (STATUSES, to_bytes(&open), &[][..]),
            (RECOVERY, vec![0x82, 7, 0x80], &[0x82, 7, 0x80]),
            (REPORT, to_bytes(&false), &[]),
            (REPORT, to_bytes(&true), &[1]),
            (CONSOLE, vec![0x82, 2, 0x80], &[0x82, 2, 0x80]),
        ] {
            let message = Message {
                kind,
                deadline: MAX_DEADLINE,
                body: body.into(),
            };
            let request = encode_request(&message).unwrap();
            assert_eq!(request.unknown_tagged_fields[&tag(kind)], field);
            assert_eq!(decode_request(&request), Some(message));
        }
        let failed = || Err(PeerError::Failed("x".into()));
        for (kind, served, field) in [
            (STATUSES, Ok(vec![0x42, 4, 0]), &[4, 0][..]),
            (RECOVERY, Ok(vec![0x82, 0, 0x80]), &[0x82, 0, 0x80]),
            (RECOVERY, failed(), &[0x82, 1, 0x81, 0x61, b'x']),
            (CONSOLE, failed(), &[0x82, 0, 0x81, 0x61, b'x']),
        ] {
            let expected = format!("{served:?}");
            let response = encode_response(kind, served);
            assert_eq!(response.unknown_tagged_fields[&tag(kind)], field);
            assert_eq!(format!("{:?}", decode_response(kind, &response)), expected);
        }
    }
}
