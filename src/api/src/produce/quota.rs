//! Charges produce requests to their client's `producer_byte_rate`.
//!
//! A connection's first produce waits for the debt of other connections, which muting has not told
//! it. The wait comes before the frame is read, so that a throttled client holds no shared memory.

use std::time::Duration;

use strandline_node::limits::quotas::{QuotaKind, Spender};
use strandline_node::runtime::stop::commit_timeout;
use strandline_node::security::peer::Peer;
use strandline_wire::ApiKey;
use strandline_wire::frame::RequestFrame;
use strandline_wire::produce::ProduceRequest;

use crate::{Call, RequestHandler};

/// The part of a request's timeout that counts for its wait on a quota.
const MAX_QUOTA_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(super) struct QuotaCharge {
    /// A request that is not affordable is rejected, and costs nothing.
    pub is_affordable: bool,
    pub bytes: usize,
    /// The time for which the connection is muted.
    pub throttle: Duration,
}

impl RequestHandler {
    /// Waits until the client's account is even; `head` is the beginning of its first produce.
    /// Returns at once if the client would time out first. Without acks it could not retry, so it waits.
    #[doc(hidden)]
    pub async fn wait_for_quota(&self, peer: &Peer, head: RequestFrame) {
        let spender = Spender {
            user: peer.principal.name(),
            client_id: head.client_id_str(),
        };
        let debt = self.services().quotas.debt(QuotaKind::Produce, spender);
        let decoded = ProduceRequest::decode_acks_and_timeout(head.api_version, head.body);
        if let Ok((acks, timeout_ms)) = decoded
            && acks != 0
            && debt > commit_timeout(timeout_ms).min(MAX_QUOTA_WAIT) / 2
        {
            return;
        }
        if !debt.is_zero() {
            tokio::time::sleep(debt).await;
        }
        peer.begins_to_produce();
    }

    /// Charges a produce request that may wait for the relay, or behind another one. The connection
    /// reads on meanwhile, so a charge at the request's beginning would mute it too late.
    /// `peer` is the request's own copy.
    pub fn prepay(&self, peer: &mut Peer, frame: &RequestFrame) {
        if frame.api_key != ApiKey::Produce as i16 {
            return;
        }
        let spender = Spender {
            user: peer.principal.name(),
            client_id: frame.client_id_str(),
        };
        let quotas = &self.services().quotas;
        let wait = quotas.spend(QuotaKind::Produce, spender, frame.body.len());
        // The relay takes no client with a debt, so a first request has none to wait for.
        peer.begins_to_produce();
        peer.mute(wait);
        peer.prepaid_throttle = Some(wait);
    }
}

/// Charges a request that begins, unless it is prepaid.
pub(super) fn charge_quota(call: &Call, request_bytes: usize) -> QuotaCharge {
    let is_affordable = is_affordable(call);
    let bytes = if is_affordable { request_bytes } else { 0 };
    let throttle = call.peer.prepaid_throttle.unwrap_or_else(|| {
        let quotas = &call.services.quotas;
        let throttle = quotas.spend(QuotaKind::Produce, call.spender(), bytes);
        call.peer.mute(throttle);
        throttle
    });
    QuotaCharge {
        is_affordable,
        bytes,
        throttle,
    }
}

/// `false` for a first produce that has not waited for its client's debt.
fn is_affordable(call: &Call) -> bool {
    let debt = || {
        call.services
            .quotas
            .debt(QuotaKind::Produce, call.spender())
    };
    !call.peer.begins_to_produce() || debt().is_zero()
}
