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

#[test]
fn the_tasks_of_an_instance_that_leaves_go_where_their_state_is() {
    const PROCESSES: [&str; 6] = ["p", "q", "r", "s", "t", "u"];
    let cases = (3..=6).flat_map(|instances| {
        (1..=3).flat_map(move |threads| [3, 4, 6].map(|each| (instances, threads, each)))
    });
    for (instances, threads, each) in cases {
        let subtopology = ConfiguredSubtopology {
            tasks: (instances * each) as i32,
            is_stateful: true,
            inputs: BTreeMap::new(),
        };
        let subtopologies = [("0".to_owned(), subtopology)].into();
        let next = |members: &mut Vec<Assignee>| {
            let targets = assign(members, &subtopologies, 1);
            members
                .iter_mut()
                .zip(targets)
                .for_each(|(member, target)| member.current = target);
        };
        for leaving in &PROCESSES[..instances] {
            let mut members = Vec::new();
            for process_id in PROCESSES[..instances]
                .iter()
                .flat_map(|id| vec![*id; threads])
            {
                let current = Tasks::new();
                members.push(Assignee {
                    process_id,
                    current,
                });
                next(&mut members);
            }
            let copies = |members: &[Assignee<'static>]| -> BTreeSet<_> {
                let of_member = |member: &Assignee<'static>| {
                    let tasks = member.current.clone().into_iter();
                    tasks
                        .map(|(role, task)| (member.process_id, task, role))
                        .collect::<Vec<_>>()
                };
                members.iter().flat_map(of_member).collect()
            };
            let before = copies(&members);
            members.retain(|member| member.process_id != *leaving);
            next(&mut members);
            let had = |process, task: &Task| {
                before
                    .iter()
                    .any(|(on, known, _)| *on == process && known == task)
            };
            let mut cold = copies(&members);
            cold.retain(|(process, task, role)| *role == Role::Active && !had(*process, task));
            assert_eq!(
                cold,
                BTreeSet::new(),
                "{instances} × {threads}, {each}: without {leaving}"
            );
        }
    }
}
