//! An operator restores, aborts, undoes and finishes in any order, beside clusters that may be alive.
//! The restore, the undo, the ownership checks and the controller's decisions are the real ones. Only
//! `--point` followed by `--finish` may lose a record that a restore point had.

#![allow(clippy::disallowed_methods)]

mod cluster;
mod operator;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::ClusterImage;
use strandline_tiering::store::RemoteStore;

use self::cluster::Cluster;

/// The old cluster deletes the restored point, twice; and an undo overlaps two restores.
const RARE_SEEDS: [u64; 3] = [77_067, 81_762, 26_785];

thread_local! {
    /// The first metadata of restored clusters, by cluster id.
    static FORMATTED: RefCell<BTreeMap<String, ClusterImage>> = RefCell::default();
    static COUNTS: RefCell<BTreeMap<&'static str, u64>> = RefCell::default();
}

pub(super) fn note_metadata(image: &ClusterImage) {
    let id = image.cluster_id.clone().unwrap();
    FORMATTED.with_borrow_mut(|all| all.insert(id, image.clone()));
}

/// A restore point as its cluster wrote it.
#[derive(Clone)]
struct Written {
    records: Vec<u64>,
    keys: BTreeSet<String>,
}

#[derive(Default)]
struct Oracle {
    last_record: u64,
    points: BTreeMap<u64, Written>,
    /// The records of all restore points, without those that the operator has given up.
    restorable: BTreeSet<u64>,
    undone: BTreeSet<String>,
    has_finished: bool,
    /// A restore and an undo at once may leave the prefix to neither cluster.
    has_overlap: bool,
}

struct World {
    random: RefCell<SmallRng>,
    bucket: Arc<InMemory>,
    began: tokio::time::Instant,
    began_ms: i64,
    clusters: RefCell<Vec<Rc<Cluster>>>,
    oracle: RefCell<Oracle>,
    events: Rc<RefCell<Vec<String>>>,
    fault: RefCell<Option<String>>,
    undo_turn: tokio::sync::Mutex<()>,
    /// Each running restore has a clone.
    restoring: Rc<()>,
}

impl World {
    fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().random_range(0..end)
    }

    fn pause(&self, longest_ms: u64) -> tokio::time::Sleep {
        tokio::time::sleep(Duration::from_millis(self.below(longest_ms)))
    }

    fn now_ms(&self) -> i64 {
        self.began_ms + self.began.elapsed().as_millis() as i64
    }

    /// Some clients are so slow that others overtake them between any two requests.
    fn client(&self) -> RemoteStore {
        let longest = [10, 10, 100, 1500][self.below(4) as usize];
        let delay = || Duration::from_millis(1 + self.below(longest));
        let config = ThrottleConfig {
            wait_get_per_call: delay() / 4,
            wait_list_per_call: delay() / 4,
            wait_put_per_call: delay(),
            wait_delete_per_call: delay(),
            ..ThrottleConfig::default()
        };
        Self::store_over(Arc::new(ThrottledStore::new(self.bucket.clone(), config)))
    }

    fn instant_client(&self) -> RemoteStore {
        Self::store_over(self.bucket.clone())
    }

    fn store_over(store: Arc<dyn ObjectStore>) -> RemoteStore {
        RemoteStore::over(store.clone(), store, "", "simulated".into(), Arc::default())
    }

    fn note(&self, situation: &'static str, subject: impl std::fmt::Display) {
        COUNTS.with_borrow_mut(|counts| *counts.entry(situation).or_default() += 1);
        let event = format!("{:?} {situation}: {subject}", self.began.elapsed());
        self.events.borrow_mut().push(event);
    }

    fn require(&self, holds: bool, fault: impl FnOnce() -> String) {
        if !holds && self.fault.borrow().is_none() {
            self.note("fault", "here");
            self.fault.replace(Some(fault()));
        }
    }

    async fn keys(&self) -> BTreeSet<String> {
        let listing = self
            .bucket
            .list(None)
            .map_ok(|one| one.location.to_string());
        listing.try_collect().await.unwrap()
    }

    async fn check_restorable(&self) {
        let keys = self.keys().await;
        let oracle = self.oracle.borrow();
        let mut lost = oracle.restorable.clone();
        for point in oracle.points.values() {
            let is_whole = point.keys.is_subset(&keys);
            lost.retain(|record| !is_whole || !point.records.contains(record));
        }
        self.require(lost.is_empty(), || {
            format!("no restore point has records {lost:?}")
        });
    }
}

fn run(seed: u64, events: Rc<RefCell<Vec<String>>>) -> Option<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    FORMATTED.take();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let world = Rc::new(World {
            random: SmallRng::seed_from_u64(seed).into(),
            bucket: Arc::default(),
            began: tokio::time::Instant::now(),
            began_ms: strandline_node::runtime::clock::now_ms(),
            clusters: RefCell::default(),
            oracle: RefCell::default(),
            events,
            fault: RefCell::default(),
            undo_turn: tokio::sync::Mutex::default(),
            restoring: Rc::default(),
        });
        operator::operate(&world).await;
        world.clusters.take();
        world.fault.take()
    })
}

#[test]
fn no_operator_without_a_flag_loses_a_restorable_record() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap())
    };
    let first = number("STRANDLINE_SIM_FIRST_SEED").unwrap_or(0);
    let seeds = first..first + number("STRANDLINE_SIM_SEEDS").unwrap_or(400);
    for seed in seeds.chain(RARE_SEEDS) {
        let events = Rc::<RefCell<Vec<String>>>::default();
        let outcome = catch_unwind(AssertUnwindSafe(|| run(seed, events.clone())));
        if let Some(fault) = outcome.unwrap_or_else(|_| Some("a panic".into())) {
            panic!("seed {seed}: {fault}\n{}", events.borrow().join("\n"));
        }
    }
    let counts = COUNTS.take();
    println!("{counts:#?}");
    // Without conditional writes, the delayed write of a rival can still land after an undo.
    let adoptions = counts.get("needs an adoption").copied().unwrap_or(0);
    assert!(adoptions * 500 <= counts["resumed after an undo"]);
    for situation in [
        "restored",
        "restore aborted",
        "restore resumed",
        "restore objected",
        "restore asked",
        "undone",
        "undo aborted",
        "undo refused",
        "finished",
        "fenced",
        "resumed after an undo",
        "deleted",
    ] {
        assert!(counts.contains_key(situation), "never: {situation}");
    }
}
