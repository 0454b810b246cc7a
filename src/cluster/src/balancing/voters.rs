//! Whether the metadata quorum can lose the votes of brokers that are decommissioned.

use strandline_metadata::ClusterImage;
use strandline_quorum::{MemberProgress, QuorumDescription};
use strandline_types::BrokerId;

/// A voter that was silent for longer does not count towards a majority.
const REACHABLE_MS: i64 = 2000;

pub(super) fn is_reachable(quorum: &QuorumDescription, voter: &MemberProgress) -> bool {
    voter.node_id == quorum.leader || voter.silent_ms.is_some_and(|ms| ms <= REACHABLE_MS)
}

/// The reason why `broker` must keep its vote. The votes of all draining brokers count as gone.
pub(super) fn removal_obstacle(
    image: &ClusterImage,
    quorum: &QuorumDescription,
    broker: BrokerId,
) -> Option<String> {
    quorum.voters.iter().find(|v| v.node_id == broker.0)?;
    let leaves = |id| id == broker || image.balancing().is_draining(id);
    let voters = quorum.voters.iter();
    let staying: Vec<_> = voters.filter(|v| !leaves(BrokerId(v.node_id))).collect();
    if staying.is_empty() {
        return Some(format!(
            "the metadata quorum would have no voter without broker {broker}; add a controller first"
        ));
    }
    let down = staying.iter().filter(|voter| !is_reachable(quorum, voter));
    let down: Vec<_> = down.map(|voter| voter.node_id.to_string()).collect();
    (down.len() >= staying.len().div_ceil(2)).then(|| {
        format!(
            "the metadata quorum would have no majority without broker {broker}; unreachable voters: {}",
            down.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use strandline_metadata::MetadataRecord;
    use strandline_metadata::balancing::{BalancingRecord, Decommission};

    use super::*;

    #[test]
    fn the_voters_that_stay_must_have_a_reachable_majority() {
        // The silence of voters 1, 2, …; the draining brokers; whether broker 1 may leave.
        let (up, down) = (Some(10), Some(9000));
        for (silences, draining, may_leave) in [
            (&[up][..], &[][..], false),
            (&[up, up], &[], true),
            (&[up, up], &[2], false),
            (&[down, up, up], &[], true),
            (&[up, up, down], &[], false),
            (&[up, up, None], &[], false),
            (&[up, up, down], &[3], true),
            (&[up, up, up, down], &[], true),
            (&[up, up, up, down, down], &[], false),
        ] {
            let voter = |(silent_ms, node_id): (&Option<i64>, i32)| MemberProgress {
                node_id,
                directory_id: uuid::Uuid::nil(),
                address: String::new(),
                log_end_offset: 0,
                silent_ms: *silent_ms,
                release: String::new(),
                features: std::collections::BTreeMap::new(),
                limits_levels: true,
            };
            let quorum = QuorumDescription {
                voters: silences.iter().zip(1..).map(voter).collect(),
                ..QuorumDescription::default()
            };
            let mut image = ClusterImage::default();
            for id in draining {
                let record =
                    BalancingRecord::Decommission(BrokerId(*id), Some(Decommission::Draining));
                image.apply(MetadataRecord::Balancing(record));
            }
            let found = removal_obstacle(&image, &quorum, BrokerId(1));
            assert_eq!(found.is_none(), may_leave, "{silences:?} {draining:?}");
            assert_eq!(removal_obstacle(&image, &quorum, BrokerId(9)), None);
        }
    }
}
