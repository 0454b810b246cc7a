//! Fetch: serves records from the local log or from remote segments, through the same offsets.
//!
//! Local reads never wait for the object store. A response has the remote records that have arrived.
//! A fetch without any records waits for them, for `remote.fetch.max.wait.ms` if its own wait is shorter.
//!
//! Read next: `wait.rs` (the loop), `plan.rs` (chooses the tier), `local.rs`, `remote.rs`.

mod aborted;
mod available;
mod local;
mod plan;
mod reader;
mod reading;
mod remote;
mod response_budget;
mod throttle;
mod wait;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use strandline_node::runtime::clock::monotonic;
use strandline_security::authorizer::Resource;
use strandline_types::BrokerId;
use strandline_types::acl::AclOperation;
use strandline_wire::ErrorCode;
use strandline_wire::fetch::{FetchPartitionResponse, FetchRequest, FetchResponse};
use strandline_wire::frame::{ResponseFrame, finish_response, start_response};
use strandline_wire::primitive::DecodeError;
use strandline_wire::produce::TopicKey;

use super::Call;
use crate::fetch_session::Fetcher;
use crate::response::{Answer, PendingResponse};
pub(super) use plan::check_epoch;
use plan::confirm_resets;
use reader::Reader;
pub(super) use remote::{RemoteReads, reader_id, remote_error};
use strandline_node::limits::memory::Held;
use strandline_node::limits::quotas::QuotaKind;
use wait::collect;

pub async fn begin(call: Call, body: Bytes) -> Result<PendingResponse, DecodeError> {
    let request = FetchRequest::decode(call.version, body)?;
    let held = hold(&call, &request).await;
    let number = call.peer.sent();
    Ok(async move {
        match held {
            Ok(_held) => fetch(&call, request, number).await,
            Err(response) => response,
        }
    }
    .boxed())
}

/// Waits for the memory of the partitions that a request names. A broker of the cluster does not
/// queue behind clients, because a late response would make it suspect its leader.
async fn hold(call: &Call, request: &FetchRequest) -> Result<Option<Held>, Answer> {
    let image = call.image();
    let sender = image.brokers.get(&BrokerId(request.replica_id));
    if sender.is_some_and(|broker| broker.epoch.0 == request.replica_epoch) {
        return Ok(None);
    }
    call.hold_elements(request.elements).await.map(Some)
}

/// Any client can name a replica id.
fn is_from_broker(call: &Call, request: &FetchRequest) -> bool {
    let id = BrokerId(request.replica_id);
    request.replica_id >= 0
        && call.image().brokers.contains_key(&id)
        && (call.rights.as_ref())
            .is_none_or(|rights| rights.sees(AclOperation::ClusterAction, Resource::CLUSTER))
}

/// `number` is the position of the request on its connection.
async fn fetch(call: &Call, mut request: FetchRequest, number: u64) -> Answer {
    let uses_topic_ids = call.version >= 13;
    let reader = Reader::of(call, &request);
    if request.replica_id < 0
        && let Some(bytes) = call.services.quotas.fetch_allowance(call.spender())
    {
        request.max_bytes = request.max_bytes.min(bytes as i32);
    }
    let sessions = &call.services.fetch_sessions;
    let fetcher = Fetcher {
        peer: &call.peer,
        interest: reader.interest(),
        is_broker: is_from_broker(call, &request),
    };
    let context = match sessions.begin_fetch(&request, uses_topic_ids, &fetcher, monotonic()) {
        Ok(context) => context,
        Err(error) => return error_response(call, error),
    };
    // The session has copied what it needs, and the fetch may wait, so the request's bytes are
    // freed.
    request.topics = Vec::new();
    request.forgotten = Vec::new();
    request.rack_id = Bytes::new();
    let mut readings = collect(call, &request, &context, &reader, number).await;
    if matches!(reader, Reader::Consumer { .. }) {
        confirm_resets(call, &mut readings).await;
    }
    // Local records must not yield to other traffic while the remote ones have not arrived.
    let has_remote_records = readings
        .iter()
        .any(|r| r.remote && r.response.records_len() > 0);
    let responses = readings
        .into_iter()
        .map(|r| (r.visit.slot, r.visit.topic, r.response));
    let responses = responses.collect();
    let (session_id, responses) = context.finish(responses);
    let racks = match &reader {
        Reader::Consumer {
            rack: Some(rack), ..
        } => call
            .services
            .node
            .config()
            .get("broker.rack")
            .map(|own| (rack, own)),
        _ => None,
    };
    let mut read_bytes = 0;
    let mut topics: Vec<(TopicKey, Vec<FetchPartitionResponse>)> = Vec::new();
    for (topic, response) in responses {
        call.services
            .node
            .metrics
            .count_error(call.key, response.error.code());
        read_bytes += response.records_len();
        let (metrics, bytes) = (&call.services.node.metrics, response.records_len() as u64);
        if request.replica_id >= 0 {
            let counter = &metrics.replication_bytes_out;
            counter.fetch_add(bytes, Ordering::Relaxed);
        } else if bytes > 0 {
            metrics.fetched_between(
                &topic,
                bytes,
                racks
                    .as_ref()
                    .map(|(rack, own)| (rack.as_str(), own.as_str())),
            );
        }
        match topics.last_mut() {
            Some((last, partitions)) if *last == topic => partitions.push(response),
            _ => topics.push((topic, vec![response])),
        }
    }
    for (topic, partitions) in &topics {
        let counts = &call.services.node.metrics.topic_requests;
        counts.fetched(topic, partitions.iter().map(|one| one.error));
    }
    // Followers have throttles of their own.
    let wait = if request.replica_id < 0 {
        let quotas = &call.services.quotas;
        let wait = quotas.spend(QuotaKind::Fetch, call.spender(), read_bytes);
        wait.max(call.spend_time())
    } else {
        Duration::ZERO
    };
    call.peer.mute(wait);
    let response = FetchResponse {
        throttle_time_ms: wait.as_millis() as i32,
        error: ErrorCode::None,
        session_id,
        topics,
    };
    let frame = encode(call, response);
    if has_remote_records {
        Answer::ColdFrame(frame)
    } else {
        Answer::Frame(frame)
    }
}

fn error_response(call: &Call, error: ErrorCode) -> Answer {
    call.services
        .node
        .metrics
        .count_error(call.key, error.code());
    Answer::Frame(encode(call, FetchResponse::error(error)))
}

fn encode(call: &Call, response: FetchResponse) -> ResponseFrame {
    let mut writer = start_response(call.key, call.version, call.correlation_id);
    let parts = response.encode(call.version, &mut writer);
    finish_response(writer, parts)
}
