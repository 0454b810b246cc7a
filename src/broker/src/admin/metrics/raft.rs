//! This process as a member of the quorum, under the names of Kafka's Raft metrics. Offsets and
//! rates count log entries, of which each has the records of one decision.

use std::time::Instant;

use strandline_quorum::Quorum;

use super::page::{Page, Value};
use super::rates::Rates;

pub(super) fn render(page: &mut Page, quorum: &Quorum, rates: &Rates) {
    let state = quorum.raft_state();
    let counters = quorum.counters();
    let (leader, epoch) = quorum.leader();
    let now = Instant::now();
    let commits = rates.of("commits", counters.commits.to_f64(), now);
    let commit_us = rates.of("commit time", counters.commit_microseconds.to_f64(), now);
    let received = rates.of("entries", counters.received_entries.to_f64(), now);
    for (name, help, value) in [
        (
            "current_leader",
            "The node.id of the quorum's leader, or -1.",
            leader.to_f64(),
        ),
        (
            "current_vote",
            "The node.id that this member supports in its epoch, or -1.",
            state.vote.to_f64(),
        ),
        (
            "current_epoch",
            "The quorum's epoch, which rises with each election.",
            epoch.to_f64(),
        ),
        (
            "high_watermark",
            "The end of the committed entries that this member has applied.",
            state.high_watermark.to_f64(),
        ),
        (
            "log_end_offset",
            "The end of this member's metadata log.",
            state.log_end_offset.to_f64(),
        ),
        (
            "append_records_rate",
            "Entries a second that this member has recently committed as the leader.",
            commits,
        ),
        (
            "fetch_records_rate",
            "Entries a second that this member has recently received from the leader.",
            received,
        ),
        (
            "commit_latency_avg",
            "The mean time of this leader's recent commits, in milliseconds. NaN without any.",
            commit_us / commits / 1000.0,
        ),
    ] {
        page.gauge(&format!("kafka_server_raftmetrics_{name}"), help)
            .set(value);
    }

    let name = "kafka_server_raftmetrics_current_state";
    let help = "1 for this member's role: leader, follower, candidate, observer or unattached.";
    page.gauge(name, help)
        .sample(&[("current_state", state.role)], 1);

    for (name, help, counter) in [
        (
            "incoming_byte",
            "Bytes received from other members of the quorum.",
            &counters.received_bytes,
        ),
        (
            "outgoing_byte",
            "Bytes sent to other members.",
            &counters.sent_bytes,
        ),
        (
            "request",
            "Requests sent to other members.",
            &counters.sent_requests,
        ),
        (
            "response",
            "Responses received from other members.",
            &counters.received_responses,
        ),
    ] {
        page.counter(
            &format!("kafka_server_raftchannelmetrics_{name}_total"),
            help,
        )
        .set(counter);
    }

    let name = "kafka_controller_controllerstats_uncleanleaderelections_total";
    let help = "Unclean leader elections that this process has decided as the active controller.";
    page.counter(name, help).set(&counters.unclean_elections);
}
