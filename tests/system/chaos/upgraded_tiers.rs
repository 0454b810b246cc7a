//! Tiered topics through a rolling upgrade. Between two restarts, whatever releases run, segments
//! are uploaded, retention deletes some, and a topic's tiering is enabled and disabled. Each step
//! compares the records, and waits until the bucket has lost the objects that were released.

use std::collections::BTreeMap;

use strandline_tests::{Fault, S3Server};
use strandline_wire::special_timestamp::{EARLIEST_LOCAL, LATEST_TIERED};
use uuid::Uuid;

use crate::RECOVERY;
use crate::direct::{Direct, EARLIEST, LATEST, Refusal};

/// A record fills a segment.
const SEGMENT_BYTES: &str = "1500";
const VALUE_BYTES: usize = 1000;
/// Enough segments for a manifest page.
const PAGE_SEGMENTS: usize = 140;
const PART_SEGMENTS: usize = 20;
const STEP_SEGMENTS: usize = 6;
/// `retention.bytes`, and the records that it must keep.
const RETENTION: (&str, i64) = ("5000", 4);
const ENABLE: [(&str, &str); 1] = [("remote.storage.enable", "true")];
const DISABLE: [(&str, &str); 2] = [
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];
const REMOTE_ONLY: (&str, &str) = ("local.retention.bytes", "1");

/// Repeats `attempt` until it returns a value.
async fn until<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>, Refusal>,
) -> Result<T, String> {
    let mut last = None;
    let noting = async || attempt().await.map_err(|e| last = Some(e)).ok()?;
    let done = strandline_tests::within(RECOVERY, what, noting).await;
    done.map_err(|error| format!("{error} (last error: {last:?})"))
}

/// A topic, with the acknowledged records of each partition.
struct Topic {
    name: &'static str,
    id: Uuid,
    direct: Direct,
    partitions: BTreeMap<i32, BTreeMap<i64, String>>,
}

impl Topic {
    async fn create(
        addresses: &[String],
        name: &'static str,
        partitions: i32,
        more: &[(&str, &str)],
    ) -> Result<Self, String> {
        let mut direct = Direct::new(addresses.to_vec());
        let own = [
            ("internal.segment.bytes", SEGMENT_BYTES),
            ("retention.ms", "-1"),
        ];
        let configs = [&own[..], &ENABLE, more].concat();
        let creating = async || {
            direct
                .create_topic(name, partitions, &configs)
                .await
                .map(Some)
        };
        Ok(Self {
            name,
            id: until(&format!("{name} is created"), creating).await?,
            direct,
            partitions: (0..partitions).map(|p| (p, BTreeMap::new())).collect(),
        })
    }

    async fn configure(&mut self, configs: &[(&str, &str)]) -> Result<(), String> {
        let setting = async || self.direct.configure(self.name, configs).await.map(Some);
        until(&format!("{configs:?} is set"), setting).await
    }

    /// Writes `segments` records to each partition, and waits until the sealed ones are uploaded.
    async fn upload(&mut self, segments: usize) -> Result<(), String> {
        for (index, records) in &mut self.partitions {
            let what = format!("{}-{index} is written", self.name);
            for _ in 0..segments {
                let label = format!("{}-{index} {}", self.name, records.len());
                let values = [format!("{label:VALUE_BYTES$}")];
                let writing = async || {
                    self.direct
                        .produce(self.id, *index, &values)
                        .await
                        .map(Some)
                };
                let offset = until(&what, writing).await?;
                let [value] = values;
                records.insert(offset, value);
            }
        }
        self.await_offset(LATEST_TIERED, |end| end - 2).await
    }

    /// Waits until a special offset of each partition has reached the one that `wanted` derives
    /// from the partition's end.
    async fn await_offset(&mut self, timestamp: i64, wanted: fn(i64) -> i64) -> Result<(), String> {
        for (index, records) in &self.partitions {
            let wanted = wanted(end_of(records));
            let what = format!("offset {timestamp} of {}-{index} is {wanted}", self.name);
            until(&what, async || {
                let found = self.direct.list_offset(self.name, *index, timestamp, -1);
                Ok((found.await? >= wanted).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Compares each partition from its log start on, which must not exceed the offset that
    /// `highest_start` derives from the partition's end. Returns the log starts.
    async fn compare(&mut self, highest_start: fn(i64) -> i64) -> Result<Vec<i64>, String> {
        let mut starts = Vec::new();
        for (index, records) in &self.partitions {
            let name = format!("{}-{index}", self.name);
            let (start, read) = until(&format!("{name} is read"), async || {
                let direct = &mut self.direct;
                let start = direct.list_offset(self.name, *index, EARLIEST, -1).await?;
                let end = direct.list_offset(self.name, *index, LATEST, -1).await?;
                Ok(Some((
                    start,
                    direct.read(self.id, *index, start, end).await?,
                )))
            })
            .await?;
            let limit = highest_start(end_of(records));
            if start > limit {
                return Err(format!(
                    "{name} starts at {start}, and may start at {limit}"
                ));
            }
            let read: BTreeMap<_, _> = read.into_iter().collect();
            let mut expected = records.range(start..);
            if let Some((offset, _)) = expected.find(|(at, value)| read.get(at) != Some(value)) {
                return Err(format!("{name} has lost or changed offset {offset}"));
            }
            starts.push(start);
        }
        Ok(starts)
    }

    /// Partition and base offset of each object.
    fn objects(&self, store: &S3Server) -> Vec<(usize, i64)> {
        let prefix = format!("/segments/{}/", self.id.simple());
        let parse = |key: &String| {
            let (partition, name) = key.split_once(&prefix)?.1.split_once('/')?;
            let (base_offset, _) = name.split_once('-')?;
            Some((partition.parse().ok()?, base_offset.parse().ok()?))
        };
        store.keys().iter().filter_map(parse).collect()
    }

    /// Waits until no partition has an object below its entry in `starts`.
    async fn await_deletion(&self, store: &S3Server, starts: &[i64]) -> Result<(), String> {
        let what = format!("the objects of {} below {starts:?} are deleted", self.name);
        until(&what, async || {
            let objects = self.objects(store);
            let mut objects = objects.iter();
            Ok(objects.all(|(p, base)| *base >= starts[*p]).then_some(()))
        })
        .await
    }

    async fn expect_no_object_and_all_records(&mut self, store: &S3Server) -> Result<(), String> {
        let ends = vec![i64::MAX; self.partitions.len()];
        self.await_deletion(store, &ends).await?;
        self.compare(|_| 0).await.map(drop)
    }

    /// Uploads segments for a new manifest page, and waits for the page.
    async fn upload_a_page(&mut self, store: &S3Server) -> Result<(), String> {
        let (before, id) = (store.keys(), self.id.simple().to_string());
        // In parts, so that the deadline does not depend on the speed of the machine.
        for _ in 0..PAGE_SEGMENTS / PART_SEGMENTS {
            self.upload(PART_SEGMENTS).await?;
        }
        let is_new =
            |key: &String| key.contains(&id) && key.ends_with(".page") && !before.contains(key);
        let what = format!("{} has a new manifest page", self.name);
        until(&what, async || {
            Ok(store.keys().into_iter().find(is_new).map(drop))
        })
        .await
    }
}

fn end_of(records: &BTreeMap<i64, String>) -> i64 {
    records.last_key_value().map_or(0, |(offset, _)| offset + 1)
}

/// The tiered topics of one history.
pub struct UpgradedTiers {
    /// Keeps every record, in manifest pages and remote segments.
    paged: Topic,
    /// Still has the manifest page of the previous release when the cluster is restored.
    archived: Topic,
    /// Has `retention.bytes`.
    expiring: Topic,
    /// Keeps every record on the disks. Its tiering is enabled and disabled in each step.
    toggled: Topic,
    /// Its tiering is disabled by the previous release, and enabled after the upgrade.
    disabled: Topic,
}

impl UpgradedTiers {
    /// Creates the topics while the previous release runs everywhere.
    pub async fn create(addresses: &[String], store: &S3Server) -> Result<Self, String> {
        let retention = [REMOTE_ONLY, ("retention.bytes", RETENTION.0)];
        let mut tiers = Self {
            paged: Topic::create(addresses, "paged", 1, &[REMOTE_ONLY]).await?,
            archived: Topic::create(addresses, "archived", 1, &[REMOTE_ONLY]).await?,
            expiring: Topic::create(addresses, "expiring", 3, &retention).await?,
            toggled: Topic::create(addresses, "toggled", 3, &[]).await?,
            disabled: Topic::create(addresses, "disabled", 1, &[]).await?,
        };
        tokio::try_join!(
            tiers.paged.upload_a_page(store),
            tiers.archived.upload_a_page(store)
        )?;
        tiers.disabled.upload(STEP_SEGMENTS).await?;
        tiers.disabled.configure(&DISABLE).await?;
        tiers
            .disabled
            .expect_no_object_and_all_records(store)
            .await?;
        tiers.step(store).await?;
        Ok(tiers)
    }

    /// Uploads, deletes and reads with the releases that run now. Leaves no deletion in progress:
    /// release 6b1f8dc loses records if a leader changes during that of a disabled topic.
    pub async fn step(&mut self, store: &S3Server) -> Result<(), String> {
        let paged = async {
            self.paged.upload(STEP_SEGMENTS).await?;
            self.paged
                .await_offset(EARLIEST_LOCAL, |end| end - 1)
                .await?;
            self.paged.compare(|_| 0).await
        };
        let expiring = async {
            self.expiring.upload(STEP_SEGMENTS).await?;
            self.expiring
                .await_offset(EARLIEST, |end| end - RETENTION.1 - 1)
                .await?;
            let starts = self.expiring.compare(|end| end - RETENTION.1).await?;
            self.expiring.await_deletion(store, &starts).await
        };
        let toggled = async {
            self.toggled.configure(&ENABLE).await?;
            self.toggled.upload(2).await?;
            self.toggled.configure(&DISABLE).await?;
            self.toggled.expect_no_object_and_all_records(store).await
        };
        tokio::try_join!(paged, expiring, toggled).map(drop)
    }

    /// Disables a topic while the store rejects deletions, so that the level is raised during one.
    pub async fn begin_deletion(&mut self, store: &S3Server) -> Result<(), String> {
        self.toggled.configure(&ENABLE).await?;
        self.toggled.upload(2).await?;
        store.inject("DELETE", "", u32::MAX, Fault::SlowDown);
        self.toggled.configure(&DISABLE).await
    }

    /// Lets that deletion end, at the new level.
    pub async fn end_deletion(&mut self, store: &S3Server) -> Result<(), String> {
        store.heal();
        self.toggled.expect_no_object_and_all_records(store).await
    }

    /// Continues the remote logs of the previous release, and deletes its manifest page.
    pub async fn finish(&mut self, store: &S3Server) -> Result<(), String> {
        self.archived.upload(STEP_SEGMENTS).await?;
        self.paged.upload_a_page(store).await?;
        self.step(store).await?;
        self.disabled.configure(&[ENABLE[0], REMOTE_ONLY]).await?;
        self.disabled.upload(STEP_SEGMENTS).await?;
        self.disabled
            .await_offset(EARLIEST_LOCAL, |end| end - 1)
            .await?;
        self.disabled.compare(|_| 0).await?;
        self.paged
            .configure(&[("retention.bytes", RETENTION.0)])
            .await?;
        self.paged
            .await_offset(EARLIEST, |end| end - RETENTION.1 - 1)
            .await?;
        let starts = self.paged.compare(|end| end - RETENTION.1).await?;
        self.paged.await_deletion(store, &starts).await
    }

    /// Compares the records that retention must keep, in a cluster that is restored after [`Self::finish`].
    pub async fn compare_kept(&mut self) -> Result<(), String> {
        for topic in [&mut self.archived, &mut self.toggled, &mut self.disabled] {
            topic.compare(|_| 0).await?;
        }
        for topic in [&mut self.paged, &mut self.expiring] {
            topic.compare(|end| end - RETENTION.1).await?;
        }
        Ok(())
    }
}
