//! Finds a transaction whose marker a new replica will never get (ADR 56).
//!
//! One leader may still have records of an old transaction, while the next one has compacted the
//! records and the marker away. A replica that copies from both would keep the transaction open for
//! ever. The replica finds out before it appends the records with which it would reach the high
//! watermark, and so before it can join the ISR. The replica then copies the log again.

use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_types::Offset;
use strandline_wire::batch::split_batches;

use crate::partition::Partition;

/// The first offset of a transaction that has ended on the leader, and would stay open here after
/// the response is appended.
pub(super) async fn transaction_without_marker(
    partition: &Partition,
    response: &PartitionData,
) -> Option<Offset> {
    let view = partition.view();
    // Every replica that is in sync or eligible has all records below the high watermark.
    if view.log_end_offset >= response.high_watermark || !partition.is_or_was_compacted() {
        return None;
    }
    let records = response.records.as_deref().unwrap_or_default();
    let headers = || split_batches(records).map_while(Result::ok);
    if headers().last()?.1.end_offset() < response.high_watermark {
        return None;
    }
    let open = partition.run_in_memory(|owned| {
        let producers = owned.log().producers().active();
        let open =
            producers.filter_map(|p| Some((p.producer_id, p.current_transaction_first_offset?)));
        open.collect::<Vec<_>>()
    });
    let mut open = open.await.ok()?;
    for (_, marker) in headers().filter(|(_, header)| header.is_control()) {
        open.retain(|(producer_id, _)| *producer_id != marker.producer_id);
    }
    let is_all_local = view.local_log_start_offset <= view.log_start_offset;
    let first_offsets = open.into_iter().map(|(_, first_offset)| first_offset);
    first_offsets
        // The leader's last stable offset is never below its log start, even where an open
        // transaction begins there.
        .filter(|first| (*first).max(response.log_start_offset) < response.last_stable_offset)
        // A transaction that begins in a remote segment would be open in the next copy, too.
        .find(|first| *first >= view.local_log_start_offset || is_all_local)
}
