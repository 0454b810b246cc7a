//! The sticky assignor, for many numbers of members, tasks and standbys.

use super::*;
use crate::streams::assignor::{Assignee, assign};
use crate::streams::topics::ConfiguredSubtopology;

/// Two members share a process.
fn next(current: &[Tasks], tasks: i32, standbys: usize) -> Vec<Tasks> {
    let subtopology = |is_stateful| ConfiguredSubtopology {
        tasks,
        is_stateful,
        inputs: BTreeMap::new(),
    };
    let subtopologies = [
        ("0".to_owned(), subtopology(false)),
        ("1".to_owned(), subtopology(true)),
    ]
    .into();
    let members = current.iter().enumerate().map(|(at, current)| Assignee {
        process_id: ["p", "q", "r", "s"][at / 2],
        current: current.clone(),
    });
    assign(&members.collect::<Vec<_>>(), &subtopologies, standbys)
}

fn active(tasks: &Tasks) -> BTreeSet<&Task> {
    tasks
        .iter()
        .filter(|(role, _)| *role == Role::Active)
        .map(|(_, task)| task)
        .collect()
}

#[test]
fn a_new_member_takes_its_share_and_no_other_active_task_moves() {
    for (tasks, standbys) in (1..10).flat_map(|tasks| (0..3).map(move |standbys| (tasks, standbys)))
    {
        let mut before = Vec::new();
        for members in 1..=8_usize {
            before.push(Tasks::new());
            let targets = next(&before, tasks, standbys);
            let loads: BTreeSet<_> = targets.iter().map(|target| active(target).len()).collect();
            assert!(
                loads.last().unwrap() - loads.first().unwrap() <= 1,
                "{targets:?}"
            );
            assert_eq!(
                targets
                    .iter()
                    .flat_map(active)
                    .collect::<BTreeSet<_>>()
                    .len(),
                2 * tasks as usize
            );
            assert!(
                targets
                    .iter()
                    .zip(&before)
                    .take(members - 1)
                    .all(|(after, before)| active(after).is_subset(&active(before)))
            );
            let copies = targets
                .iter()
                .enumerate()
                .flat_map(|(at, target)| target.iter().map(move |(_, task)| (at / 2, task)));
            let standbys = standbys.min(members.div_ceil(2) - 1);
            assert_eq!(
                copies.collect::<BTreeSet<_>>().len(),
                (2 + standbys) * tasks as usize,
                "{targets:?}"
            );
            before = targets;
        }
    }
}

#[test]
fn the_task_of_a_member_that_left_goes_to_its_standby() {
    let task = |role, partition| {
        (
            role,
            Task {
                subtopology: "1".into(),
                partition,
            },
        )
    };
    let before = [Tasks::new(), Tasks::new(), [task(Role::Standby, 0)].into()];
    assert!(next(&before, 1, 1)[2].contains(&task(Role::Active, 0)));
}
