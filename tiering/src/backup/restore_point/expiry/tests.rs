use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{ControllerContext, RecoveryCommand, decide};

use super::*;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * HOUR_MS;

fn commit(image: &mut ClusterImage, command: RecoveryCommand) {
    let decision = decide(image, &ControllerContext::default(), command.into()).unwrap();
    decision
        .records
        .into_iter()
        .for_each(|record| image.apply(record));
}

/// Takes a restore point in each minute, and expires the earlier ones.
fn after_minutes(minutes: u64, last_complete: u64) -> ClusterImage {
    let mut image = ClusterImage::default();
    strandline_metadata::features::founding_levels().for_each(|record| image.apply(record));
    for id in 1..=minutes {
        let time_ms = id as i64 * MINUTE_MS;
        commit(&mut image, RecoveryCommand::StartPoint { id, time_ms });
        commit(
            &mut image,
            RecoveryCommand::FinishPoint {
                id,
                newest_upload: id,
                error: (id > last_complete).then(String::new),
            },
        );
        let expired = expired_points(image.recovery(), Some(MINUTE_MS), DAY_MS, time_ms);
        commit(&mut image, RecoveryCommand::ExpirePoints(expired.clone()));
        commit(&mut image, RecoveryCommand::ForgetPoints(expired));
    }
    image
}

fn ids(image: &ClusterImage) -> Vec<u64> {
    image.recovery().points().map(|point| point.id).collect()
}

#[test]
fn the_last_hour_and_one_of_each_hour_of_the_day_stay() {
    assert_eq!(
        ids(&after_minutes(3000, 3000)),
        (1560..2940)
            .step_by(60)
            .chain(2940..=3000)
            .collect::<Vec<_>>()
    );
}

#[test]
fn the_newest_complete_one_stays_until_restore_points_are_disabled() {
    let image = after_minutes(3000, 7);
    assert!(ids(&image).contains(&7));
    assert_eq!(
        expired_points(image.recovery(), None, DAY_MS, 4 * DAY_MS).len(),
        ids(&image).len()
    );
}

#[test]
fn a_clock_that_jumps_expires_little() {
    let image = after_minutes(3000, 3000);
    let left = |now_ms| {
        ids(&image).len() - expired_points(image.recovery(), Some(MINUTE_MS), DAY_MS, now_ms).len()
    };
    assert_eq!((left(1000 * DAY_MS), left(0)), (23, 84));
}

#[test]
fn a_restore_point_that_cannot_be_read_keeps_all_earlier_bundles() {
    let image = after_minutes(3, 3);
    let listed = [1, 2, 3, 4].map(|point| TailBundleId { point, random: 0 });
    let mut named: BTreeMap<_, _> = (1..=3)
        .map(|id| (id, Some(BTreeSet::from([listed[0]]))))
        .collect();
    assert_eq!(
        unneeded_tail_bundles(image.recovery(), &named, listed.into()),
        listed[1..3]
    );
    named.insert(2, None);
    assert_eq!(
        unneeded_tail_bundles(image.recovery(), &named, listed.into()),
        listed[2..3]
    );
    named.remove(&3);
    assert_eq!(
        unneeded_tail_bundles(image.recovery(), &named, listed.into()),
        []
    );
}
