//! A table of differences, and a property: estimated epochs of one history never cost a remote segment.

use std::convert::Infallible;

use proptest::prelude::*;

use super::*;
use crate::planner::tests::remote_segment;

type Epochs = [(i32, Offset)];

fn lineage(entries: &Epochs) -> Vec<EpochStart> {
    let entry = |(epoch, start_offset): &(i32, Offset)| EpochStart {
        epoch: LeaderEpoch(*epoch),
        start_offset: *start_offset,
    };
    entries.iter().map(entry).collect()
}

const CLEAN: Election = Election {
    is_recovering: false,
    unclean_epoch: None,
    has_successor: false,
};
const UNCLEAN: Election = Election {
    is_recovering: true,
    ..CLEAN
};

/// Decides for one remote segment of `[0, 40)` and a log with batches of one record, by epoch and offset.
fn decide(
    remote: &Epochs,
    local: &Epochs,
    (start, batches): (Offset, &Epochs),
    election: Election,
) -> Reconciliation {
    let segment = RemoteLogSegmentMetadata {
        segment_leader_epochs: lineage(remote),
        ..remote_segment(0, 40)
    };
    let batches = lineage(batches);
    let log = LocalLog {
        lineage: &lineage(local),
        log_start_offset: 0,
        local_start_offset: start,
        end_offset: batches.last().map_or(start, |last| last.start_offset + 1),
    };
    let first =
        |offset| Ok::<_, Infallible>(batches.iter().copied().find(|b| b.start_offset >= offset));
    reconcile([&segment], &log, election, first).unwrap()
}

fn repair(entries: &Epochs) -> Reconciliation {
    Reconciliation::RepairEpochs(lineage(entries))
}

fn truncate(from: Offset, resumes_at: Offset) -> Reconciliation {
    Reconciliation::TruncateTier { from, resumes_at }
}

#[test]
fn the_election_decides_what_a_difference_means() {
    let remote = [(0, 0), (1, 10)];
    let conflict = |offset| Reconciliation::Conflict { offset };
    let case = |local: &Epochs, log: (Offset, &Epochs)| {
        [CLEAN, UNCLEAN].map(|election| decide(&remote, local, log, election))
    };
    assert_eq!(
        case(
            &[(0, 0), (1, 12), (2, 45)],
            (0, &[(0, 9), (1, 12), (2, 45)])
        ),
        [(); 2].map(|()| repair(&[(0, 0), (1, 10), (2, 45)])),
        "compaction removed the first batches of epoch 1"
    );
    assert_eq!(
        case(&[(0, 0), (1, 40)], (40, &[(1, 40)])),
        [repair(&remote), truncate(10, 40)],
        "a crash lost the start of epoch 1"
    );
    assert_eq!(
        case(&[(0, 0), (2, 10)], (0, &[(0, 9), (2, 45)])),
        [repair(&[(0, 0), (1, 10), (2, 40)]), truncate(10, 10)],
        "compaction removed all of epoch 1"
    );
    assert_eq!(
        case(&[(0, 0), (2, 10)], (0, &[(0, 9), (2, 10), (2, 45)])),
        [conflict(10), truncate(10, 10)],
        "another leader wrote these offsets"
    );
    assert_eq!(
        case(&[(0, 0)], (0, &[(0, 9), (0, 39), (0, 45)])),
        [conflict(10), truncate(10, 10)],
        "the leader before wrote them"
    );
    assert_eq!(
        case(&[(0, 0), (1, 12), (2, 30)], (20, &[(1, 29), (2, 30)])),
        [conflict(10), truncate(30, 30)],
        "an estimate, and another history behind it"
    );
}

#[test]
fn an_unclean_election_counts_until_a_leader_has_written_after_it() {
    let remembered = |epoch| Election {
        unclean_epoch: Some(LeaderEpoch(epoch)),
        ..CLEAN
    };
    let case = |election| {
        decide(
            &[(0, 0), (1, 10)],
            &[(0, 0), (2, 10)],
            (40, &[(2, 45)]),
            election,
        )
    };
    assert_eq!(case(remembered(3)), truncate(10, 40));
    assert_eq!(case(remembered(2)), repair(&[(0, 0), (1, 10), (2, 40)]));
}

#[test]
fn records_between_the_tiers_are_given_up_only_if_no_other_replica_is_in_sync() {
    let case = |election| decide(&[(0, 0)], &[(0, 0)], (50, &[(0, 50)]), election);
    let with_successor = Election {
        has_successor: true,
        ..CLEAN
    };
    assert_eq!(
        case(with_successor),
        Reconciliation::Conflict { offset: 40 }
    );
    assert_eq!(case(CLEAN), truncate(40, 50));
}

/// The lineage of batches, with each epoch starting at its first batch, or right behind the batch before.
fn estimate(batches: &Epochs, is_early: bool) -> Vec<(i32, Offset)> {
    let (mut entries, mut end) = (Vec::<(i32, Offset)>::new(), 0);
    for (epoch, offset) in batches {
        if entries.last().is_none_or(|last| last.0 != *epoch) {
            entries.push((*epoch, if is_early { end } else { *offset }));
        }
        end = offset + 1;
    }
    entries
}

proptest! {
    #[test]
    fn one_history_is_always_repaired_after_a_clean_election(
        records in prop::collection::vec((0..8, 0..3, 0..3), 60),
        start in 0..=40i64,
        (remote_is_early, local_is_early) in any::<(bool, bool)>(),
    ) {
        // Both tiers are compacted, each in its own way. The last batch of a segment stays.
        let (mut epoch, mut remote, mut local) = (0, Vec::new(), Vec::new());
        for (offset, (election, in_remote, in_local)) in (0..).zip(records) {
            epoch += i32::from(election == 0);
            if offset == 39 || offset < 39 && in_remote == 0 {
                remote.push((epoch, offset));
            }
            if offset == 59 || in_local == 0 {
                local.push((epoch, offset));
            }
        }
        let remote = estimate(&remote, remote_is_early);
        let mut epochs = estimate(&local, local_is_early);
        local.retain(|(_, offset)| *offset >= start);
        if let Reconciliation::RepairEpochs(repaired) = decide(&remote, &epochs, (start, &local), CLEAN) {
            epochs = repaired.iter().map(|e| (e.epoch.0, e.start_offset)).collect();
        }
        prop_assert_eq!(decide(&remote, &epochs, (start, &local), CLEAN), Reconciliation::Agrees);
        for (epoch, offset) in local.iter().filter(|(_, offset)| *offset >= 40) {
            let known = EpochStart::epoch_at(&lineage(&epochs), *offset);
            prop_assert_eq!(known, Some(LeaderEpoch(*epoch)));
        }
    }
}
