//! `EndTxn`: commits or aborts. The client is answered when the decision is durable; the markers follow.

use kafka_protocol::messages as m;
use strandline_coordinator::Producer;
use strandline_coordinator::transaction::{ClientVersion, Reply};
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult;

use super::{coordinator, failure, fenced};
use crate::Call;

/// The version in which each transaction has an epoch of its own, which the answer carries (KIP-890).
const NEXT_EPOCH: i16 = 5;
const KNOWS_FENCED: i16 = 2;

pub async fn end_txn(call: &Call, request: m::EndTxnRequest) -> m::EndTxnResponse {
    let answer = m::EndTxnResponse::default();
    match end(call, request).await {
        Ok(next) if call.version >= NEXT_EPOCH => answer
            .with_producer_id(m::ProducerId(next.id))
            .with_producer_epoch(next.epoch),
        Ok(_) => answer,
        Err(code) => answer.with_error_code(fenced(call, code, KNOWS_FENCED).code()),
    }
}

async fn end(call: &Call, request: m::EndTxnRequest) -> Result<Producer, ErrorCode> {
    let partition = coordinator(call, &request.transactional_id)?;
    let id = request.transactional_id.to_string();
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let result = if request.committed {
        TransactionResult::Commit
    } else {
        TransactionResult::Abort
    };
    let version = if call.version >= NEXT_EPOCH {
        ClientVersion::V2
    } else {
        ClientVersion::V0
    };
    let transactions = &call.services.transactions;
    let mut fresh = None;
    loop {
        let id = id.clone();
        let reply = transactions.ask(partition, move |c, token, now| {
            c.end(token, &id, producer, result, version, fresh, now)
        });
        match reply.await {
            Ok(Reply::End {
                error: ErrorCode::None,
                producer,
            }) => return Ok(producer),
            Ok(Reply::End { error, .. }) => return Err(error),
            // The epochs of the old id are used up.
            Ok(Reply::NeedsProducerId) if fresh.is_none() => {
                let quorum = &call.services.node.quorum;
                let next = transactions.producer_ids.next(quorum).await;
                fresh = Some(next.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?);
            }
            other => return Err(failure(other)),
        }
    }
}
