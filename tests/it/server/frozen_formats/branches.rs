//! The disk and the bucket that release 0.1.3 left after `kill -9`, in a restore that is not finished.
//!
//! | branch | restored from | batches of `t` |
//! |---|---|---|
//! | 0 | | ten records, the first restore point, twenty records, a restore point |
//! | 1 | the first restore point | thirty records, a restore point |
//! | 2 | the first restore point | forty records, a restore point, and ten records that only the disk has |

use strandline_broker::restore::{PointChoice, list_restore_points};

use super::level_3::PROPERTIES;
use super::released_broker::{ReleasedBroker, restore};
use super::{KEPT, SIZE, pack, unpack, values};
use crate::recovery::{lose, post, take_point, values_of};
use crate::server::restore::{error_of, lose_disk, run, serve};
use crate::*;

/// The records that each branch has added before its last restore point.
const ADDED: [usize; 3] = [20, 30, 40];

fn records_of(branch: usize) -> Vec<Bytes> {
    [values(10), values(ADDED[branch])].concat()
}

fn prepare() -> TestBroker {
    let broker = TestBroker::prepare_tiered(&PROPERTIES);
    unpack("4-branches", broker.path());
    broker
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes an archive, once for each released level"]
async fn freeze_a_restore_with_branches() {
    let mut prepared = TestBroker::prepare_tiered(&PROPERTIES);
    let mut broker = ReleasedBroker::start(&mut prepared);
    broker.fill("t", &[KEPT], 10).await;
    let first = take_point(&broker.http).await.to_string();
    for (branch, added) in ADDED.into_iter().enumerate() {
        if branch > 0 {
            drop(broker);
            lose_disk(&prepared);
            restore(&prepared, &["--point", &first]);
            broker = ReleasedBroker::start(&mut prepared);
        }
        assert_eq!(broker.end_offset("t").await, 10);
        produce(&mut broker.client().await, "t", added, SIZE).await;
        take_point(&broker.http).await;
    }
    produce(&mut broker.client().await, "t", 10, SIZE).await;
    let name = format!("{}-branches", broker.level().await);
    drop(broker);
    pack(name, prepared.path(), &["log", "remote"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_of_level_4_opens_and_is_finished() {
    let mut broker = prepare();
    serve(&mut broker, "t").await;
    let all = [records_of(2), values(10)].concat();
    assert!(values_of(&broker, "t").await == all);
    take_point(&broker.http_address()).await;
    let finished = post(&broker, "/tier/restore/finish").await;
    let deleted = finished["deleted_restore_points"].as_array().unwrap();
    assert!(deleted.len() >= 2, "{finished}");
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |_| {}).await.unwrap();
    serve(&mut broker, "t").await;
    assert!(values_of(&broker, "t").await == all);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_branch_of_level_4_is_restored_on_request() {
    for branch in 0..ADDED.len() {
        let mut broker = prepare();
        lose_disk(&broker);
        let list = list_restore_points(&broker.settings()).await.unwrap();
        let mut points = list.restore_points.iter();
        let last = points.rfind(|point| point.branch as usize == branch);
        let id = last.unwrap().id;
        let error = error_of(&broker.settings()).await;
        assert!(error.contains(&format!("--point {id}:")), "{error}");
        run(&broker.settings(), |options| {
            options.point = PointChoice::Id(id);
        })
        .await
        .unwrap();
        serve(&mut broker, "t").await;
        assert!(values_of(&broker, "t").await == records_of(branch));
        broker.stop().await;
    }
}
