//! Transactional batches of a Produce request: a leader appends the first batch of a transaction only when its coordinator says that
//! the partition belongs to it (KIP-890).
//!
//! Up to version 11 clients add partitions themselves, and the coordinator is asked whether they have. From version 12 on the verification
//! adds the partition. All partitions of a request share one verification.

use std::collections::HashMap;

use strandline_coordinator::Producer;
use strandline_replica::partition::TaskGrace;
use strandline_types::acl::AclOperation;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, BatchOrigin};
use strandline_wire::produce::{ProduceRequest, TopicKey};

use crate::Call;
use crate::internal_topics::{Act, refuse};
use crate::look_up::find_led;
use strandline_coordinator_runtime::transactions::{
    VerificationRequest, remote_end_offset, verify_transaction,
};

/// First version whose verification adds the partition.
const ADDS: i16 = 12;
/// First version whose clients know `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 11;

/// A partition of the request.
type Place = (TopicKey, i32);

/// The outcome for the batches of a request.
#[derive(Default)]
pub(crate) struct VerifiedTransactions {
    /// The whole request is rejected.
    pub error: Option<(ErrorCode, &'static str)>,
    places: HashMap<Place, Result<BatchOrigin, ErrorCode>>,
}

impl VerifiedTransactions {
    fn reject(code: ErrorCode, reason: &'static str) -> Self {
        Self {
            error: Some((code, reason)),
            places: HashMap::new(),
        }
    }

    /// The origin of one partition's batch, or why the batch is rejected.
    pub fn of(&self, topic: &TopicKey, index: i32) -> Result<BatchOrigin, ErrorCode> {
        if self.places.is_empty() {
            return Ok(BatchOrigin::Plain);
        }
        let found = self.places.get(&(topic.clone(), index));
        found.copied().unwrap_or(Ok(BatchOrigin::Plain))
    }
}

/// Looks at the transactional batches of a request, and asks their coordinator where that is needed.
pub(crate) async fn verify_transactions(
    call: &Call,
    request: &ProduceRequest,
) -> VerifiedTransactions {
    let mut batches = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            if let Ok(header) = BatchHeader::decode(&partition.records)
                && header.is_transactional()
            {
                batches.push((&topic.topic, partition.index, header));
            }
        }
    }
    let Some((_, _, first)) = batches.first() else {
        return VerifiedTransactions::default();
    };
    let id = request.transactional_id.as_deref();
    let id = id.and_then(|id| std::str::from_utf8(id).ok());
    let may = |id: &&str| {
        let rights = call.rights.as_ref();
        rights.is_none_or(|rights| rights.transactional_id(AclOperation::Write, id))
    };
    let Some(id) = id.filter(may) else {
        let reason = "a transactional batch needs a transactional.id that its client may write to";
        return VerifiedTransactions::reject(ErrorCode::TransactionalIdAuthorizationFailed, reason);
    };
    let producer = Producer {
        id: first.producer_id,
        epoch: first.producer_epoch,
    };
    // The coordinator verifies one epoch. No marker would end a transaction of a higher one.
    let mut named = batches
        .iter()
        .map(|(_, _, h)| (h.producer_id, h.producer_epoch));
    if named.any(|pair| pair != (producer.id, producer.epoch)) {
        let reason = "a request holds the batches of one transactional producer in one epoch";
        return VerifiedTransactions::reject(ErrorCode::InvalidProducerIdMapping, reason);
    }
    let adds = call.version >= ADDS;
    let mut verified = VerifiedTransactions::default();
    let mut unverified = Vec::new();
    let mut grace = TaskGrace::default();
    for (topic, index, header) in batches {
        // Partitions that cannot be written to have an error of their own, and join no transaction.
        let partition = match find_led(call, topic, index) {
            Ok(partition) => partition,
            Err(code) => {
                // This broker may lead by the time of the append, and the batch would then be rejected as unverified.
                verified.places.insert((topic.clone(), index), Err(code));
                continue;
            }
        };
        let remote_end = || remote_end_offset(&call.services.node, partition.id());
        if partition.transactions.holds_batch(producer, remote_end) {
            let retry = Err(ErrorCode::NotEnoughReplicas);
            verified.places.insert((topic.clone(), index), retry);
            continue;
        }
        if partition.has_open_transaction(header.producer_id, header.producer_epoch) {
            continue;
        }
        // The end of the transaction writes a marker to each of its partitions.
        let is_withheld = refuse(
            &call.image(),
            &partition.topic_partition.topic,
            Act::Produce,
        )
        .is_err();
        if is_withheld || call.authorize(AclOperation::Write, topic).is_err() {
            continue;
        }
        let begun = partition.run_in_memory(move |owned| owned.begin_verification(&header, adds));
        let place = (topic.clone(), index);
        match partition.for_client(&mut grace, begun).await {
            Ok(Ok(Some(number))) => {
                unverified.push((place, partition.topic_partition.clone(), number));
            }
            // A stale epoch is rejected when the batch is appended.
            Ok(_) => {}
            Err(error) => {
                verified.places.insert(place, Err(error.code()));
            }
        }
    }
    if unverified.is_empty() {
        return verified;
    }
    let codes = if adds || call.services.node.verifies_transactions() {
        let partitions = unverified.iter().map(|(_, tp, _)| tp.clone());
        let verification = VerificationRequest {
            transactional_id: id.to_owned(),
            producer,
            partitions: partitions.collect(),
            adds,
        };
        verify_transaction(&call.services.transactions, verification).await
    } else {
        Ok(vec![ErrorCode::None; unverified.len()])
    };
    let codes = codes.unwrap_or_else(|code| vec![code; unverified.len()]);
    for ((place, _, number), code) in unverified.into_iter().zip(codes) {
        let origin = match code {
            ErrorCode::None => Ok(BatchOrigin::Verified(number)),
            code => Err(shown(call, code)),
        };
        verified.places.insert(place, origin);
    }
    verified
}

/// The code for the client. One that is retried must not make the client look for another leader.
fn shown(call: &Call, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::OperationNotAttempted
        | ErrorCode::NetworkException => ErrorCode::NotEnoughReplicas,
        ErrorCode::ConcurrentTransactions if call.version < ADDS => ErrorCode::NotEnoughReplicas,
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if call.version < KNOWS_ABORTABLE => {
            ErrorCode::InvalidTxnState
        }
        other => other,
    }
}
