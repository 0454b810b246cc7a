//! Sets of tasks, and their forms in messages and records. No assignor makes warm-up tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use strandline_wire::streams::{Assignment, TaskIds};

use super::record::{Current, EpochTasks};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Active,
    Standby,
}

pub(super) type Tasks = BTreeSet<(Role, Task)>;
/// Tasks, each with the member epoch in which the member received it.
pub(super) type TaskEpochs = BTreeMap<(Role, Task), i32>;

fn each<'a>(
    role: Role,
    subtopology: &str,
    partitions: &'a [i32],
) -> impl Iterator<Item = (Role, Task)> + use<'a> {
    let subtopology: Arc<str> = subtopology.into();
    partitions.iter().map(move |&partition| {
        (
            role,
            Task {
                subtopology: subtopology.clone(),
                partition,
            },
        )
    })
}

pub(super) fn tasks_of(active: &[TaskIds], standby: &[TaskIds]) -> Tasks {
    let lists = active
        .iter()
        .map(|ids| (Role::Active, ids))
        .chain(standby.iter().map(|ids| (Role::Standby, ids)));
    lists
        .flat_map(|(role, ids)| each(role, &ids.subtopology_id, &ids.partitions))
        .collect()
}

/// Groups sorted tasks by their roles and subtopologies.
pub(super) fn assignment_of<'a>(tasks: impl IntoIterator<Item = &'a (Role, Task)>) -> Assignment {
    let mut assignment = Assignment::default();
    for (role, task) in tasks {
        let list = match role {
            Role::Active => &mut assignment.active_tasks,
            Role::Standby => &mut assignment.standby_tasks,
        };
        match list.last_mut() {
            Some(last) if *last.subtopology_id == *task.subtopology => {
                last.partitions.push(task.partition);
            }
            _ => list.push(TaskIds {
                subtopology_id: task.subtopology.to_string(),
                partitions: vec![task.partition],
            }),
        }
    }
    assignment
}

impl Current {
    pub(super) fn new(
        epochs: (i32, i32),
        state: i8,
        assigned: &TaskEpochs,
        revoking: &TaskEpochs,
    ) -> Self {
        let ((active, standby), (revoking_active, revoking_standby)) =
            (lists(assigned), lists(revoking));
        let (previous_epoch, epoch) = epochs;
        Self {
            epoch,
            previous_epoch,
            state,
            active,
            standby,
            revoking_active,
            revoking_standby,
            ..Self::default()
        }
    }

    pub(super) fn assigned(&self) -> TaskEpochs {
        self.epochs(&self.active, &self.standby)
    }

    pub(super) fn revoking(&self) -> TaskEpochs {
        self.epochs(&self.revoking_active, &self.revoking_standby)
    }

    /// The tasks that the member may still run.
    pub(super) fn held(&self) -> impl Iterator<Item = (Role, Task)> {
        self.assigned()
            .into_keys()
            .chain(self.revoking().into_keys())
    }

    /// A task without an epoch of its own has the member's.
    fn epochs(&self, active: &[EpochTasks], standby: &[EpochTasks]) -> TaskEpochs {
        let lists = active
            .iter()
            .map(|ids| (Role::Active, ids))
            .chain(standby.iter().map(|ids| (Role::Standby, ids)));
        let tasks = lists.flat_map(|(role, ids)| {
            let epochs = ids
                .epochs
                .iter()
                .flatten()
                .copied()
                .chain(std::iter::repeat(self.epoch));
            each(role, &ids.subtopology_id, &ids.partitions).zip(epochs)
        });
        tasks.collect()
    }
}

/// The active tasks with their epochs, and the standby tasks.
fn lists(tasks: &TaskEpochs) -> (Vec<EpochTasks>, Vec<EpochTasks>) {
    let Assignment {
        active_tasks,
        standby_tasks,
        ..
    } = assignment_of(tasks.keys());
    // Active tasks sort first.
    let mut epochs = tasks.values().copied();
    let with = |ids: TaskIds, epochs| EpochTasks {
        subtopology_id: ids.subtopology_id,
        partitions: ids.partitions,
        epochs,
    };
    let active = active_tasks.into_iter().map(|ids| {
        let own = epochs.by_ref().take(ids.partitions.len()).collect();
        with(ids, Some(own))
    });
    (
        active.collect(),
        standby_tasks
            .into_iter()
            .map(|ids| with(ids, None))
            .collect(),
    )
}
