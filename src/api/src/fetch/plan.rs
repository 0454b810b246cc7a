//! Decides which part of a partition a reader may read, and from which tier: epoch, role, range, lineage.

use std::sync::Arc;

use strandline_replica::partition::{Partition, Role, log_range};
use strandline_replica::{Freshness, LeaderClaim};
use strandline_replication::fetch::{FetchTarget, check_fetch};
use strandline_types::acl::AclOperation;
use strandline_types::{BrokerId, LeaderEpoch};
use strandline_wire::ErrorCode;
use strandline_wire::fetch::FetchPartitionResponse;

use super::reader::Reader;
use super::reading::{Reading, Throttled};
use crate::Call;
use crate::fetch_session::Visit;
use crate::look_up::{current_leader, find};

/// Finds the partition, checks the leader epoch and the offset range, and chooses the tier.
pub(super) fn start(
    call: &Call,
    visit: Visit,
    reader: &Reader,
    watch: &mut impl FnMut(u32, &Arc<Partition>),
) -> Reading {
    let wanted = visit.request;
    let mut reading = Reading {
        response: FetchPartitionResponse::error(wanted.partition, ErrorCode::None),
        visit,
        partition: None,
        led_in: None,
        remote: false,
        throttle: Throttled::No,
    };
    let response = &mut reading.response;
    let (partition, role) = match readable(call, &reading.visit, reader, watch) {
        Ok(readable) => readable,
        Err(code) => {
            response.error = code;
            // Kafka has an empty list for what it does not know, and null for other errors.
            if matches!(
                code,
                ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId
            ) {
                response.aborted_transactions = Some(Vec::new());
            }
            if matches!(
                code,
                ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
            ) {
                response.current_leader =
                    current_leader(call, &reading.visit.topic, wanted.partition);
            }
            return reading;
        }
    };
    reading.led_in = role.is_leader.then_some(role.leader_epoch);
    let view = partition.view();
    response.high_watermark = view.high_watermark;
    response.last_stable_offset = view.last_stable_offset;
    response.log_start_offset = view.log_start_offset;
    response.aborted_transactions = reader.is_read_committed().then(Vec::new);
    if let Reader::Consumer {
        rack: Some(rack), ..
    } = reader
        && role.is_leader
        && let Some(nearer) = nearest_replica(call, &partition, rack)
    {
        response.preferred_read_replica = nearer.0;
        reading.partition = Some(partition);
        return reading;
    }
    let is_follower = matches!(reader, Reader::Follower { .. });
    let last_epoch = Some(LeaderEpoch(wanted.last_fetched_epoch)).filter(|epoch| epoch.0 >= 0);
    let epoch_end = last_epoch.and_then(|e| view.epochs.end_offset_for(e, view.log_end_offset));
    // The reader's last epoch is newer than any of this log (KIP-320).
    let has_unknown_epoch = last_epoch.is_some() && epoch_end.is_none();
    let is_ahead = wanted.fetch_offset > view.log_end_offset;
    if !role.is_leader && (has_unknown_epoch || is_ahead || partition.diverged_offset().is_some()) {
        // The leader may have it.
        response.error = ErrorCode::OffsetNotAvailable;
    } else if has_unknown_epoch && !is_follower {
        response.error = ErrorCode::OffsetOutOfRange;
    } else {
        match check_fetch(log_range(&view), wanted.fetch_offset, last_epoch, |_| {
            epoch_end
        }) {
            FetchTarget::Local => {}
            // The follower reads epochs and producer state from remote segments, and begins where
            // this log begins.
            FetchTarget::Remote if is_follower => {
                response.error = ErrorCode::OffsetMovedToTieredStorage;
            }
            FetchTarget::Remote => reading.remote = true,
            // The link has yet to copy the offset, so the consumer waits as above the high watermark.
            FetchTarget::OutOfRange if is_ahead && !is_follower && partition.mirror().is_some() => {
            }
            FetchTarget::OutOfRange => response.error = ErrorCode::OffsetOutOfRange,
            FetchTarget::Diverging(epoch, end) => response.diverging_epoch = Some((epoch.0, end)),
        }
    }
    if response.error == ErrorCode::OffsetOutOfRange && !is_follower {
        // As in Kafka, this error alone tells a consumer nothing of the log.
        *response = FetchPartitionResponse::error(wanted.partition, response.error);
    }
    reading.partition = Some(partition);
    reading
}

/// Replaces each response that makes a consumer reset or truncate by a retriable error, unless this
/// broker still leads. A follower needs no such check: it names its leader epoch.
pub(super) async fn confirm_resets(call: &Call, readings: &mut [Reading]) {
    let claims: Vec<LeaderClaim> = readings.iter().filter_map(reset_claim).collect();
    if claims.is_empty() {
        return;
    }
    let stale = Box::pin(call.services.leadership.unconfirmed(claims, Freshness::Now)).await;
    for reading in readings {
        if reset_claim(reading).is_some_and(|claim| stale.contains(&claim.partition.id())) {
            let index = reading.visit.request.partition;
            reading.response = FetchPartitionResponse::error(index, ErrorCode::NotLeaderOrFollower);
        }
    }
}

fn reset_claim(reading: &Reading) -> Option<LeaderClaim> {
    let response = &reading.response;
    if response.error != ErrorCode::OffsetOutOfRange && response.diverging_epoch.is_none() {
        return None;
    }
    Some(LeaderClaim {
        partition: reading.partition.clone()?,
        leader_epoch: reading.led_in?,
    })
}

/// The requested partition and this broker's role for it, if `reader` may read it here.
fn readable(
    call: &Call,
    visit: &Visit,
    reader: &Reader,
    watch: &mut impl FnMut(u32, &Arc<Partition>),
) -> Result<(Arc<Partition>, Arc<Role>), ErrorCode> {
    let operation = match reader {
        Reader::Consumer { .. } => AclOperation::Read,
        Reader::Follower { .. } => AclOperation::ClusterAction,
    };
    call.authorize(operation, &visit.topic)?;
    let wanted = visit.request;
    let partition = find(call, &visit.topic, wanted.partition)?;
    watch(visit.slot, &partition);
    let role = partition.role();
    check_epoch(wanted.current_leader_epoch, role.leader_epoch.0)?;
    let may_read = match reader {
        Reader::Consumer { from_followers, .. } => {
            role.is_leader || *from_followers && role.leader.is_some() && !is_mine(call, &role)
        }
        // The request must name an epoch, or a follower of an older leader would pass for a follower of this one.
        Reader::Follower { .. } => role.is_leader && wanted.current_leader_epoch >= 0,
    };
    if may_read {
        return Ok((partition, role));
    }
    if let Reader::Follower { id, .. } = reader
        && let Some(state) = call.image().partition(partition.id())
        && state.replicas.contains(id)
    {
        partition.note_rejected_fetch(
            *id,
            LeaderEpoch(wanted.current_leader_epoch),
            LeaderEpoch(wanted.last_fetched_epoch),
            wanted.fetch_offset,
        );
    }
    Err(ErrorCode::NotLeaderOrFollower)
}

/// The metadata names this broker as the leader, though its replica may have resigned.
fn is_mine(call: &Call, role: &Role) -> bool {
    role.leader.map(|l| l.0) == Some(call.services.node.id())
}

/// An in-sync replica in the reader's rack, where the leader is in another one and `replica.selector.class` asks for it.
fn nearest_replica(call: &Call, partition: &Partition, rack: &str) -> Option<BrokerId> {
    if !call.services.node.prefers_near_replicas() {
        return None;
    }
    let image = call.image();
    let is_here = |id: &BrokerId| {
        let broker = image.brokers.get(id);
        broker.is_some_and(|b| !b.fenced && b.rack.as_deref() == Some(rack))
    };
    if is_here(&BrokerId(call.services.node.id())) {
        return None;
    }
    let state = image.partition(partition.id())?;
    state.isr.iter().copied().find(is_here)
}

/// Rejects the request of a client whose leader epoch is older or newer than the broker's.
pub(crate) fn check_epoch(claimed: i32, current: i32) -> Result<(), ErrorCode> {
    match claimed {
        -1 => Ok(()),
        n if n < current => Err(ErrorCode::FencedLeaderEpoch),
        n if n > current => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}
