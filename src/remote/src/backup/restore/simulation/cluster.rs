//! A cluster with one partition. Its steps have the order of the broker's.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::ObjectStoreExt;
use strandline_metadata::controller::{
    Command, ControllerContext, RecoveryCommand, decide, prefix_command,
};
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, MetadataRecord, PartitionImage};
use strandline_quorum::SubmitError;
use strandline_tiering::marker::read_marks;
use strandline_tiering::ownership::Purpose;
use strandline_tiering::restore::{Milestone, RestoreHistory};
use strandline_tiering::restore_point::{
    Capture, Draft, ExpiryStep, PauseReport, PointKey, PointObject, RestorePoint, Run,
    TailBundleId, delete_bundles, delete_points, expired_points, expiry_steps, list_points,
    list_tail_bundles, read_point_object, read_run, unneeded_tail_bundles,
};
use strandline_tiering::store::RemoteStore;
use strandline_types::{
    BrokerId, EpochStart, LeaderEpoch, ObjectName, PrefixChange, TopicId, TopicIdPartition,
};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::{World, Written};
use crate::ownership::{PrefixQuorum, SETTLE, check};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

pub const INTERVAL_MS: u64 = 1000;
const BROKER: BrokerId = BrokerId(1);
const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::from_u128(1)),
    partition: 0,
};

#[derive(Default)]
pub struct Cluster {
    pub id: String,
    /// The operator has named the restore point.
    pub is_chosen: bool,
    image: RefCell<Arc<ClusterImage>>,
    pub log: RefCell<Vec<u64>>,
    epochs: RefCell<Vec<EpochStart>>,
    pub has_acknowledged: Cell<bool>,
    pub is_owner: Cell<bool>,
    process: RefCell<Option<JoinHandle<()>>>,
}

impl PrefixQuorum for Cluster {
    fn image(&self) -> Arc<ClusterImage> {
        self.image.borrow().clone()
    }

    async fn commit(&self, command: Command) -> std::result::Result<(), SubmitError> {
        let decision = decide(&self.image(), &ControllerContext::default(), command);
        self.apply(decision.map_err(SubmitError::Refused)?.records);
        Ok(())
    }
}

impl Cluster {
    pub fn first() -> Self {
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::ClusterId("first".into()));
        image.apply(MetadataRecord::FeatureLevel {
            name: STRANDLINE_VERSION.into(),
            level: LEVEL_4,
        });
        Self::with_topic(image)
    }

    /// Downloads the tail at once. Fails if the restore point is gone.
    pub async fn restored(world: &World, image: ClusterImage, is_chosen: bool) -> Result<Self> {
        let cluster = Self {
            is_chosen,
            ..Self::with_topic(image)
        };
        let image = cluster.image();
        if let Some(pending) = image.pending_tail(PARTITION) {
            let store = world.instant_client();
            let key = PointKey::of(image.recovery().point(pending.point).unwrap());
            let tail = read_point_object(&store, key)
                .await?
                .1
                .tails
                .remove(&PARTITION)
                .unwrap();
            for run in tail.runs {
                let bytes = read_run(&store, run).await?;
                let records = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes);
                cluster.log.borrow_mut().extend(records);
            }
            cluster.epochs.replace(tail.epochs);
            let tails = vec![(PARTITION, cluster.leader_epoch())];
            cluster
                .commit(RecoveryCommand::TailsRestored(BROKER, tails).into())
                .await?;
        }
        Ok(cluster)
    }

    fn with_topic(image: ClusterImage) -> Self {
        let leader_epoch = image.unplaced_topics().map(|topics| topics.leader_epoch);
        let cluster = Self {
            id: image.cluster_id.clone().unwrap(),
            image: Arc::new(image).into(),
            ..Self::default()
        };
        let (id, name) = (PARTITION.topic_id, "t".into());
        let state = PartitionImage {
            replicas: vec![BROKER],
            isr: vec![BROKER],
            leader: Some(BROKER),
            leader_epoch: leader_epoch.unwrap_or_default(),
            ..PartitionImage::default()
        };
        cluster.apply(vec![
            MetadataRecord::Topic { id, name },
            MetadataRecord::Partition {
                topic_id: id,
                partition: 0,
                state,
            },
            MetadataRecord::UnplacedTopics(None),
        ]);
        cluster
    }

    fn apply(&self, records: Vec<MetadataRecord>) {
        let mut image = self.image.borrow_mut();
        for record in records {
            Arc::make_mut(&mut image).apply(record);
        }
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.image().partition(PARTITION).unwrap().leader_epoch
    }

    fn store_id(&self) -> Uuid {
        self.image().prefix_view(None).store_id.unwrap_or_default()
    }

    pub fn is_running(&self) -> bool {
        self.process.borrow().is_some()
    }

    pub fn start(self: &Rc<Self>, world: &Rc<World>) {
        let (cluster, world) = (self.clone(), world.clone());
        let running = async move {
            let store = world.client();
            if cluster
                .verify(&world, &store, Purpose::Acquire)
                .await
                .is_ok()
            {
                let producing = cluster.produce(&world, &store);
                tokio::join!(producing, cluster.maintain(&world, &store));
            }
        };
        self.process
            .replace(Some(tokio::task::spawn_local(running)));
    }

    pub async fn kill(&self) {
        let Some(process) = self.process.take() else {
            return;
        };
        process.abort();
        assert!(!process.await.is_err_and(|error| error.is_panic()));
        self.is_owner.set(false);
    }

    pub async fn verify(&self, world: &World, store: &RemoteStore, purpose: Purpose) -> Result {
        let checked = check(store, None, self, purpose, "", SETTLE).await;
        let was_owner = self.is_owner.replace(checked.is_ok());
        let mut successor = None;
        if checked.is_err() {
            if was_owner {
                world.note("fenced", &self.id);
                self.commit(prefix_command(None, PrefixChange::Dispute))
                    .await?;
            }
            let history = RestoreHistory::read(store).await?;
            successor = history.successor_of(self.store_id()).map(str::to_owned);
        }
        self.commit(RecoveryCommand::Supersede(successor).into())
            .await?;
        Ok(checked.map(drop)?)
    }

    async fn produce(&self, world: &World, store: &RemoteStore) {
        // Some clusters get no record before the operator's next steps.
        if self.id != "first" && world.below(2) == 0 {
            world.pause(30_000).await;
        }
        let reaching = RestoreHistory::reach(store, self.store_id(), Milestone::Written);
        if self.image().recovery().pauses_retention() && !reaching.await.unwrap() {
            return;
        }
        loop {
            if self.image().recovery().state.superseded_by.is_none() {
                self.append(world);
            }
            world.pause(2 * INTERVAL_MS).await;
        }
    }

    fn append(&self, world: &World) {
        let mut oracle = world.oracle.borrow_mut();
        world.require(!oracle.undone.contains(&self.id), || {
            format!("{} acknowledges a record after an undo", self.id)
        });
        let (mut log, mut epochs) = (self.log.borrow_mut(), self.epochs.borrow_mut());
        let epoch = self.leader_epoch();
        if epochs.last().is_none_or(|last| last.epoch != epoch) {
            let start_offset = log.len() as i64;
            epochs.push(EpochStart {
                epoch,
                start_offset,
            });
        }
        oracle.last_record += 1;
        log.push(oracle.last_record);
        self.has_acknowledged.set(true);
    }

    async fn maintain(&self, world: &World, store: &RemoteStore) {
        let mut previous = None;
        loop {
            // A step fails if the prefix is lost, and is repeated as in a broker.
            let _ = match world.below(3) {
                _ if !self.is_owner.get() => self.verify(world, store, Purpose::Acquire).await,
                0 => self.expire(world, store).await,
                _ => self.take_point(world, store, &mut previous).await,
            };
            // A cluster that stalls looks dead.
            let intervals = if world.below(8) == 0 { 10 } else { 1 };
            world.pause(intervals * INTERVAL_MS).await;
        }
    }

    async fn take_point(
        &self,
        world: &World,
        store: &RemoteStore,
        previous: &mut Option<RestorePoint>,
    ) -> Result {
        let put = async |object: &ObjectName, bytes: Bytes| -> Result {
            store
                .uploads
                .put(&store.locate(object)?.1, bytes.into())
                .await?;
            Ok(())
        };
        self.verify(world, store, Purpose::Verify).await?;
        let (id, time_ms) = (self.image().newest_upload() + 1, world.now_ms());
        self.commit(RecoveryCommand::StartPoint { id, time_ms }.into())
            .await?;
        let image = self.image();
        if let Some(newest) = image
            .recovery()
            .newest_finished()
            .filter(|_| previous.is_none())
        {
            let read = read_point_object(store, PointKey::of(newest)).await;
            *previous = read.ok().map(|(_, point)| point);
        }
        let records = self.log.borrow().clone();
        let mut draft = Draft::new(&image, image.clone(), &self.pause(), previous.as_ref());
        let mut tails = draft.uploads.remove(&BROKER).unwrap();
        let tail = tails.get_mut(&PARTITION).unwrap();
        // A rewrite lets the older bundles expire.
        tail.runs.retain(|_| id % 3 > 0);
        let mut bundles = BTreeMap::new();
        if let Some(offsets) = tail.missing().pop() {
            let new = records[offsets.start as usize..].iter();
            let bytes: Bytes = new.flat_map(|record| record.to_be_bytes()).collect();
            let (bundle, length) = (TailBundleId::fresh(id, 0), bytes.len() as u64);
            tail.runs.push(Run {
                base_offset: offsets.start,
                end_offset: offsets.end,
                bundle,
                position: 0,
                length,
                crc32c: crc32c::crc32c(&bytes),
            });
            put(&bundle.object(), bytes).await?;
            bundles.insert(bundle, length);
        }
        draft.add(tails, bundles);
        let (point, _) = draft.finish(id, time_ms);
        put(&point.key.object(), PointObject::new(&point).encode()).await?;
        self.note_point(world, &point, records).await;
        let finish = RecoveryCommand::FinishPoint {
            id,
            newest_upload: image.newest_upload(),
            error: None,
        };
        *previous = Some(point);
        Ok(self.commit(finish.into()).await?)
    }

    fn pause(&self) -> BTreeMap<BrokerId, PauseReport> {
        let end = self.log.borrow().len() as i64;
        let capture = Capture {
            leader_epoch: self.leader_epoch(),
            last_stable_offset: end,
            high_watermark: end,
            log_end_offset: end,
            epochs: self.epochs.borrow().clone(),
            ..Capture::default()
        };
        let report = PauseReport {
            was_paused: true,
            captures: [(PARTITION, capture)].into(),
        };
        [(BROKER, report)].into()
    }

    async fn note_point(&self, world: &World, point: &RestorePoint, records: Vec<u64>) {
        world.note(
            "restore point",
            format!("{} {:x} {records:?}", self.id, point.key.id),
        );
        let objects = point.bundles.keys().map(|bundle| bundle.object());
        let keys = objects
            .chain([point.key.object()])
            .map(|object| object.key)
            .collect();
        let written = Written { records, keys };
        world
            .oracle
            .borrow_mut()
            .points
            .insert(point.key.id, written.clone());
        let marker = read_marks(&world.instant_client()).await.unwrap().marker;
        if world.oracle.borrow().has_finished && marker.unwrap().cluster_id != self.id {
            // A finished successor deletes the bundles that no restore point has named yet.
            tokio::time::sleep(Duration::from_secs(10)).await;
            if !written.keys.is_subset(&world.keys().await) {
                return;
            }
        }
        // Without a record of its own, the cluster only repeats an earlier restore point.
        if self.has_acknowledged.get() {
            world.oracle.borrow_mut().restorable.extend(written.records);
        }
    }

    async fn expire(&self, world: &World, store: &RemoteStore) -> Result {
        let interval_ms = Some(INTERVAL_MS as i64);
        let expired = expired_points(self.image().recovery(), interval_ms, 2000, world.now_ms());
        self.commit(RecoveryCommand::ExpirePoints(expired).into())
            .await?;
        for step in expiry_steps(self.image().recovery()) {
            match step {
                ExpiryStep::VerifyOwner => self.verify(world, store, Purpose::Verify).await?,
                ExpiryStep::DeleteObjects(keys) => {
                    delete_points(store, &keys).await?;
                    let ids: Vec<_> = keys.iter().step_by(2).map(|key| key.id).collect();
                    world.note("deleted", format!("{} {ids:x?}", self.id));
                    world.check_restorable().await;
                }
                ExpiryStep::Forget(ids) => {
                    self.commit(RecoveryCommand::ForgetPoints(ids).into())
                        .await?;
                }
            }
        }
        let mut named = BTreeMap::new();
        for key in list_points(store).await? {
            let read = read_point_object(store, key).await.ok();
            named.insert(
                key.id,
                read.map(|(_, point)| point.bundles.into_keys().collect()),
            );
        }
        let listed = list_tail_bundles(store).await?;
        let unneeded = unneeded_tail_bundles(self.image().recovery(), &named, listed);
        if !unneeded.is_empty() {
            self.verify(world, store, Purpose::Verify).await?;
            delete_bundles(store, &unneeded).await?;
            world.check_restorable().await;
        }
        Ok(())
    }

    pub async fn finish(&self, world: &World) {
        if !self.image().recovery().pauses_retention() {
            return;
        }
        let store = world.client();
        let reaching = RestoreHistory::reach(&store, self.store_id(), Milestone::Finished);
        if reaching.await.unwrap() {
            self.commit(RecoveryCommand::FinishRestore.into())
                .await
                .unwrap();
            world.note("finished", &self.id);
            let mut oracle = world.oracle.borrow_mut();
            oracle.has_finished = true;
            oracle
                .restorable
                .retain(|record| !self.is_chosen || self.log.borrow().contains(record));
        }
    }
}
