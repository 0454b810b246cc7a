//! The operator's commands. They overlap, and any of them may be killed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use strandline_metadata::recovery::POINT_INTERVAL;
use strandline_node::config::{Properties, Settings};
use strandline_tiering::ownership::Purpose;
use strandline_tiering::restore::{UndoError, UndoMode, undo_restore};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cluster::{Cluster, INTERVAL_MS};
use super::{FORMATTED, World};
use crate::backup::restore::{PointChoice, RestoreError, RestoreOptions, restore_from};

const COMMANDS: usize = 10;
const PATIENCE: Duration = Duration::from_secs(3600);

/// The directories of restores that have not ended.
type Interrupted = Rc<RefCell<Vec<TempDir>>>;

pub async fn operate(world: &Rc<World>) {
    let first = Rc::new(Cluster::first());
    first.start(world);
    world.clusters.borrow_mut().push(first);
    while world.oracle.borrow().restorable.is_empty() {
        sleep(Duration::from_millis(INTERVAL_MS)).await;
    }
    let interrupted = Interrupted::default();
    let mut commands = JoinSet::new();
    for _ in 0..COMMANDS {
        commands.spawn_local(command(world.clone(), interrupted.clone()));
        if world.below(4) > 0 {
            std::mem::take(&mut commands).join_all().await;
        }
        world.pause(2 * INTERVAL_MS).await;
    }
    commands.join_all().await;
    let clusters = world.clusters.borrow().clone();
    for cluster in &clusters {
        cluster.kill().await;
    }
    world.check_restorable().await;
    if let Some(id) = undo(world, PATIENCE).await
        && !world.oracle.borrow().has_overlap
        && let Some(old) = clusters.iter().find(|cluster| cluster.id == id)
    {
        let owned = old.verify(world, &world.client(), Purpose::Acquire).await;
        match owned {
            Ok(()) => world.note("resumed after an undo", id),
            Err(error) => world.note("needs an adoption", error),
        }
    }
    let options = RestoreOptions {
        is_forced: true,
        ..RestoreOptions::default()
    };
    let last = restore(world, &directory(), &options, PATIENCE).await;
    let is_usable = matches!(last, Some(Ok(()) | Err(RestoreError::Choices { .. })));
    world.require(is_usable, || format!("the last restore gives {last:?}"));
}

async fn command(world: Rc<World>, interrupted: Interrupted) {
    let limit = match world.below(4) {
        0 => Duration::from_millis(world.below(6000)),
        1 => Duration::from_millis(world.below(150)),
        _ => PATIENCE,
    };
    let cluster = {
        let clusters = world.clusters.borrow();
        // Mostly the newest.
        let back = world.below(2) * world.below(clusters.len() as u64);
        clusters[clusters.len() - 1 - back as usize].clone()
    };
    match world.below(10) {
        0..5 => {
            let earlier = interrupted
                .borrow_mut()
                .pop()
                .filter(|_| world.below(3) > 0);
            if earlier.is_some() {
                world.note("restore resumed", "");
            }
            let directory = earlier.unwrap_or_else(directory);
            let outcome = restore(&world, &directory, &options(&world), limit).await;
            if !matches!(outcome, Some(Ok(()))) {
                interrupted.borrow_mut().push(directory);
            }
        }
        5..7 => drop(undo(&world, limit).await),
        7 if cluster.is_running() => cluster.finish(&world).await,
        _ if cluster.is_running() => {
            world.note("killed", &cluster.id);
            cluster.kill().await;
        }
        _ => {
            world.note("started", &cluster.id);
            cluster.start(&world);
        }
    }
}

fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

fn options(world: &World) -> RestoreOptions {
    let ids: Vec<_> = world.oracle.borrow().points.keys().rev().copied().collect();
    RestoreOptions {
        is_forced: world.below(2) == 0,
        point: match ids
            .get(world.below(12) as usize)
            .filter(|_| world.below(2) == 0)
        {
            Some(id) => PointChoice::Id(*id),
            None => PointChoice::Newest,
        },
        ..RestoreOptions::default()
    }
}

/// `None` if the command was killed.
async fn restore(
    world: &Rc<World>,
    directory: &TempDir,
    options: &RestoreOptions,
    limit: Duration,
) -> Option<Result<(), RestoreError>> {
    let properties = [
        ("log.dirs", directory.path().display().to_string()),
        (POINT_INTERVAL, INTERVAL_MS.to_string()),
    ];
    let properties = properties.map(|(key, value)| (key.to_owned(), value));
    let settings = Settings::resolve(&Properties::load(None, [], &properties).unwrap()).unwrap();
    let _restoring = world.restoring.clone();
    world.oracle.borrow_mut().has_overlap |= world.undo_turn.try_lock().is_err();
    let known = world.oracle.borrow().restorable.clone();
    world.note(
        "restore begun",
        format!("{:x?}, forced: {}", options.point, options.is_forced),
    );
    let restoring = restore_from(world.client(), &settings, options, &|_, _| {});
    let report = match timeout(limit, Box::pin(restoring)).await {
        Ok(Ok(report)) => report,
        Ok(Err(error)) => {
            let situation = match error {
                RestoreError::Choices { .. } => "restore asked",
                RestoreError::Objections(_) => "restore objected",
                _ => "restore failed",
            };
            world.note(situation, &error);
            return Some(Err(error));
        }
        Err(_) => {
            world.note("restore aborted", "");
            return None;
        }
    };
    let id = report.cluster_id.unwrap();
    let point = report.restore_point.unwrap().id;
    world.note("restored", format!("{id} from {point:x}"));
    let image = FORMATTED.with_borrow_mut(|all| all.remove(&id)).unwrap();
    let is_chosen = options.point != PointChoice::Newest;
    // An undo lets the old cluster expire the restore point.
    if let Ok(cluster) = Cluster::restored(world, image, is_chosen).await {
        let oracle = world.oracle.borrow();
        let log = cluster.log.borrow().clone();
        world.require(log == oracle.points[&point].records, || {
            format!("{id} has {log:?}")
        });
        let mut lacking = &known & &oracle.restorable;
        lacking.retain(|record| !log.contains(record) && !is_chosen);
        world.require(lacking.is_empty(), || {
            format!("{id} lacks {lacking:?}, and did not ask")
        });
        let cluster = Rc::new(cluster);
        if world.below(4) > 0 {
            cluster.start(world);
        }
        world.clusters.borrow_mut().push(cluster);
    }
    Some(Ok(()))
}

/// Returns the cluster that has got the prefix back.
async fn undo(world: &World, limit: Duration) -> Option<String> {
    let _one_at_a_time = world.undo_turn.lock().await;
    world.note("undo begun", "");
    world.oracle.borrow_mut().has_overlap |= Rc::strong_count(&world.restoring) > 1;
    match timeout(limit, undo_restore(&world.client(), UndoMode::Safe)).await {
        Ok(Ok(undo)) => {
            let id = &undo.fenced_cluster_id;
            world.note("undone", id);
            world.oracle.borrow_mut().undone.insert(id.clone());
            let clusters = world.clusters.borrow();
            let loses = |cluster: &Rc<Cluster>| cluster.id == *id && cluster.has_acknowledged.get();
            world.require(!clusters.iter().any(loses), || {
                format!("{id} had acknowledged records")
            });
            return Some(undo.cluster_id);
        }
        Ok(Err(error @ UndoError::Loss(_))) => world.note("undo refused", error),
        Ok(Err(error)) => world.note("undo failed", error),
        Err(_) => world.note("undo aborted", ""),
    }
    None
}
