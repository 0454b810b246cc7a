//! The admission of a produce: every step that can delay or reject a batch before its replica has
//! it, in order. This file has the order, and the named files have the rules.
//!
//! | when | step | if it does not pass | rules |
//! |---|---|---|---|
//! | before the frame is read | the quota debt of other connections | the connection waits | `quota.rs` |
//! | [`RequestHandler::admit_frame`] | the relay | the request waits for its upload | `relay.rs` |
//! | | the quota's prepayment | the connection is muted | `quota.rs` |
//! | [`admit_request`] | the quota | the connection is muted | `quota.rs` |
//! | | the read governor | remote reads slow down, and never the produce | `tiering`'s `governor` |
//! | | the transaction's verification | an error of the coordinator | `transactions/verification.rs` |
//! | [`admit_batch`] | ACLs, the partition, the batch's form | an error that is final | |
//! | | leadership | `NOT_LEADER_OR_FOLLOWER` | |
//! | | the topic's rules for records | an error that is final | `validation.rs` |
//! | | `min.insync.replicas` | `NOT_ENOUGH_REPLICAS` | |
//! | | the first write after a restore | `NOT_ENOUGH_REPLICAS` | `Recovery::admit_produce` |
//! | | the disk's reserve | `KAFKA_STORAGE_ERROR` | |
//! | `Partition::admit` | a place in the mailbox | the connection waits | `replica`'s `partition/admission.rs` |
//! | | the mirror check | `POLICY_VIOLATION`, until a promotion | the same |
//! | | the restore fence | `NOT_ENOUGH_REPLICAS` or `INVALID_PRODUCER_EPOCH` | the same |
//! | | a restore point's pause, and the idle mark | the append waits | the same |
//!
//! The last four steps are in `replica`, because markers and the records of coordinators pass them too.
//!
//! A retriable error is noted in the partition, so that the producer's next batch cannot overtake
//! the rejected one (ADR 12).

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_node::limits::memory::Slowness;
use strandline_node::security::peer::Peer;
use strandline_remote::relay::{RelayClient, Ticket};
use strandline_replica::partition::Partition;
use strandline_types::acl::AclOperation;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, BatchOrigin, ValidatedBatch, check_form};
use strandline_wire::frame::RequestFrame;
use strandline_wire::produce::{
    ProducePartition, ProducePartitionResponse, ProduceRequest, TopicKey,
};

use super::quota::{QuotaCharge, charge_quota};
use crate::codec_threads::validated;
use crate::internal_topics::{Act, refuse as reject_internal_topic};
use crate::look_up::find;
use crate::transactions::{VerifiedTransactions, verify_transactions};
use crate::{Call, RequestHandler};

/// The state of one connection's admissions.
#[derive(Default)]
#[doc(hidden)]
pub struct ConnectionAdmission {
    relay_client: Option<Box<RelayClient>>,
    /// Set from the first request that waits for the relay.
    is_held: bool,
}

impl ConnectionAdmission {
    /// See [`RelayClient::note_pause`]. Only a connection that the relay knows calls `pause`.
    pub fn note_pause(&mut self, pause: impl FnOnce() -> Option<Duration>) {
        if let Some(client) = &mut self.relay_client {
            client.note_pause(pause());
        }
    }
}

/// An error for all batches of a request, with its message.
type RequestError = (ErrorCode, &'static str);

pub(super) struct RequestAdmission {
    pub error: Option<RequestError>,
    pub charge: QuotaCharge,
    /// The start of the latency that the read governor watches.
    pub began: Instant,
    pub transactions: VerifiedTransactions,
}

pub(super) struct AdmittedBatch {
    pub partition: Arc<Partition>,
    pub batch: ValidatedBatch,
}

impl RequestHandler {
    /// Precedes each request of a connection. The request begins when the ticket is released, or at
    /// once without one. `peer` is the request's own copy.
    #[doc(hidden)]
    pub fn admit_frame(
        &self,
        connection: &mut ConnectionAdmission,
        peer: &mut Peer,
        frame: &mut RequestFrame,
    ) -> Option<Ticket> {
        let ticket = self.offer_to_relay(peer, &mut connection.relay_client, frame);
        if ticket.is_some() && !connection.is_held {
            connection.is_held = true;
            let memory = &self.services().memory;
            memory.note_slow(peer.holder(), Slowness::Relayed);
        }
        if connection.is_held {
            self.prepay(peer, frame);
        }
        ticket
    }
}

pub(super) async fn admit_request(
    call: &Call,
    request: &ProduceRequest,
    request_bytes: usize,
) -> RequestAdmission {
    let charge = charge_quota(call, request_bytes);
    if let Some(tier) = &call.services.tier {
        tier.governor.note_hot();
    }
    let began = Instant::now();
    let transactions = verify_transactions(call, request).await;
    let error = if charge.is_affordable {
        transactions.error
    } else {
        let message = "the producer_byte_rate quota is exceeded";
        Some((ErrorCode::RequestTimedOut, message))
    };
    RequestAdmission {
        error,
        charge,
        began,
        transactions,
    }
}

/// The response for one batch of a request that is rejected as a whole.
pub(super) fn reject_with_request(
    call: &Call,
    topic: &TopicKey,
    requested: &ProducePartition,
    (code, message): RequestError,
) -> ProducePartitionResponse {
    if code.is_retriable()
        && let Ok(header) = BatchHeader::decode(&requested.records)
        && call.authorize(AclOperation::Write, topic).is_ok()
        && let Ok(partition) = find(call, topic, requested.index)
    {
        let connection = call.peer.connection_id();
        partition
            .rejected_batches()
            .note_unknown(&header, code, connection);
    }
    ProducePartitionResponse::error(requested.index, code, Some(message.to_owned()))
}

/// `origin` is the result of the transaction's verification.
pub(super) async fn admit_batch(
    call: &Call,
    topic: &TopicKey,
    ProducePartition { index, records }: ProducePartition,
    acks: i16,
    origin: Result<BatchOrigin, ErrorCode>,
) -> Result<AdmittedBatch, Box<ProducePartitionResponse>> {
    let error = |code, message| Box::new(ProducePartitionResponse::error(index, code, message));
    call.authorize(AclOperation::Write, topic)
        .map_err(|code| error(code, None))?;
    let partition = find(call, topic, index).map_err(|code| error(code, None))?;
    check_form(call.version, &records).map_err(|e| error(e.code(), Some(e.to_string())))?;
    if !(-1..=1).contains(&acks) {
        let message = "acks must be -1, 0 or 1".to_owned();
        return Err(error(ErrorCode::InvalidRequiredAcks, Some(message)));
    }
    reject_internal_topic(
        &call.image(),
        &partition.topic_partition.topic,
        Act::Produce,
    )
    .map_err(|(code, message)| error(code, Some(message)))?;

    let reject = |records: &[u8], code: ErrorCode, message| {
        if code.is_retriable()
            && let Ok(header) = BatchHeader::decode(records)
        {
            partition.rejected_batches().note(&header, code);
        }
        error(code, message)
    };
    if !partition.is_leader() {
        return Err(reject(&records, ErrorCode::NotLeaderOrFollower, None));
    }
    let origin = origin.map_err(|code| {
        let message = match code {
            ErrorCode::KafkaStorageError => code.message(),
            _ => "the transaction does not take the partition",
        };
        reject(&records, code, Some(message.to_owned()))
    })?;
    let bytes = records.len() as u64;
    let mut batch = validated(call, &partition, records)
        .await
        .map_err(|failed| Box::new(ProducePartitionResponse { index, ..*failed }))?;
    batch.origin = origin;
    if let Err((code, message)) = check_capacity(call, &partition, acks, bytes).await {
        partition.rejected_batches().note(&batch.header, code);
        return Err(error(code, Some(message)));
    }
    Ok(AdmittedBatch { partition, batch })
}

fn missing_replicas(call: &Call, partition: &Partition) -> String {
    let min_isr = partition.config().min_insync_replicas;
    let image = call.services.node.quorum.image();
    let differs = image.partition(partition.id()).is_some_and(|state| {
        state.isr.len() >= min_isr.max(1) as usize && !state.eligible_leader_replicas.is_empty()
    });
    if differs {
        format!(
            "the controller assumes a higher min.insync.replicas than this broker's {min_isr}; \
             set the topic's value with kafka-configs"
        )
    } else {
        format!("fewer replicas are in sync than min.insync.replicas = {min_isr} requires")
    }
}

/// The steps that depend on the state of the cluster, and not on the batch. Takes the batch's space
/// on the disk.
pub(crate) async fn check_capacity(
    call: &Call,
    partition: &Partition,
    acks: i16,
    bytes: u64,
) -> Result<(), (ErrorCode, String)> {
    if acks == -1 && !partition.role().enough_in_sync {
        return Err((
            ErrorCode::NotEnoughReplicas,
            missing_replicas(call, partition),
        ));
    }
    if let Some(recovery) = &call.services.recovery
        && let Err(error) = recovery.admit_produce().await
    {
        return Err((ErrorCode::NotEnoughReplicas, error.to_string()));
    }
    if !partition.try_take_space(bytes) {
        let message = partition.no_space_message().to_owned();
        return Err((ErrorCode::KafkaStorageError, message));
    }
    Ok(())
}
