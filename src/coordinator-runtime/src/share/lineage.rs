//! Tells a share coordinator how far the log of an earlier leader agrees with this leader's (ADR
//! 65).
//!
//! For a leader epoch, the logs agree below the first entry with a greater epoch. The rule holds
//! for the log's own entries, unless the log lacks the epoch and an unclean election has followed
//! it. Nothing tells where such a leader's log has diverged, so an added entry names the log start
//! offset.

use strandline_metadata::ClusterImage;
use strandline_replica::partition::Partition;
use strandline_types::{EpochStart, LeaderEpoch, Offset};

/// The latest entries that a read sends to the share coordinator.
const SENT_EPOCHS: usize = 200;

/// The last entry is the log end offset, as the start of the next epoch.
pub(super) fn lineage(
    image: &ClusterImage,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
) -> Vec<EpochStart> {
    let view = partition.view();
    let end = entry(leader_epoch.0.saturating_add(1), view.log_end_offset);
    let mut epochs = view.epochs.entries().to_vec();
    epochs.push(end);
    let unclean = image.last_diverging_election(partition.id());
    let unclean = unclean.map_or(0, |epoch| epoch.0.min(leader_epoch.0));
    with_unknown_epochs(&epochs, unclean, view.log_start_offset)
}

fn entry(epoch: i32, start_offset: Offset) -> EpochStart {
    EpochStart {
        epoch: LeaderEpoch(epoch),
        start_offset,
    }
}

/// The epochs below `unclean` that the result does not name agree only below `log_start_offset`.
fn with_unknown_epochs(
    epochs: &[EpochStart],
    unclean: i32,
    log_start_offset: Offset,
) -> Vec<EpochStart> {
    let mut all: Vec<EpochStart> = Vec::new();
    for next in epochs {
        let first_missing = all.last().map(|last| last.epoch.0.saturating_add(1));
        let unknown_end = next.epoch.0.min(unclean);
        if let Some(first_missing) = first_missing.filter(|first| *first < unknown_end) {
            all.push(entry(first_missing, next.start_offset));
            all.push(entry(unknown_end, log_start_offset));
        }
        all.push(*next);
    }
    all.drain(..all.len().saturating_sub(SENT_EPOCHS));
    let unknown_end = all.first().map_or(0, |first| first.epoch.0.min(unclean));
    if unknown_end > 0 {
        all.insert(0, entry(unknown_end, log_start_offset));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_epoch_before_an_unclean_election_agrees_with_nothing() {
        let epochs = [entry(1, 10), entry(5, 50), entry(8, 80), entry(9, 90)];
        for (unclean, expected) in [
            (0, [10, 50, 50, 50, 50, 80, 80, 80, 90]),
            (4, [7, 50, 7, 7, 50, 80, 80, 80, 90]),
            (8, [7, 50, 7, 7, 7, 80, 7, 7, 90]),
        ] {
            let sent = with_unknown_epochs(&epochs, unclean, 7);
            let ends = (0..9).map(|seen| sent.iter().find(|entry| entry.epoch.0 > seen));
            let ends: Vec<_> = ends.map(|entry| entry.unwrap().start_offset).collect();
            assert_eq!(ends, expected, "{unclean}");
        }
    }
}
