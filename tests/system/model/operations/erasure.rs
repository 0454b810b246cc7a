//! A compacted topic of its own, whose values are erased while a reader pauses, leaders change and
//! tiered storage is disabled.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use rand::RngExt;
use rand::seq::SliceRandom;
use strandline_table::LogDecoder;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchBuilder, RecordHeader, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::EARLIEST;

use super::Worker;
use crate::client::{Batch, FetchPlan, ID_HEADER, Protocol, Unavailable, tolerate};
use crate::history::now_ms;
use crate::layout::ERASED;
use crate::model::Content;
use crate::model::Isolation::ReadUncommitted;
use crate::random::{pause, pick};
use crate::settings::{CleanupPolicy, Retention, TopicSettings};
use crate::violation::{Rule, Violation};

/// Every value that gets a tombstone begins with these bytes.
const MARKER: &[u8] = b"a value to erase";
const DELETE_RETENTION: Duration = Duration::from_millis(1500);

fn settings(tiered: bool, local_ms: Option<i64>) -> TopicSettings {
    TopicSettings {
        policy: CleanupPolicy::Compact,
        tiered,
        local_retention: Retention {
            ms: local_ms,
            bytes: None,
        },
        delete_retention_ms: DELETE_RETENTION.as_millis() as i64,
        max_compaction_lag_ms: Some(300),
        segment_bytes: 1 << 20,
        segment_ms: 100,
        codec: "producer",
        min_insync_replicas: 1,
        ..TopicSettings::default()
    }
}

impl Worker<'_> {
    pub fn create_erased_topic(&mut self) -> Result<()> {
        let settings = settings(self.rng.random(), pick(&mut self.rng, &[None, Some(1)]));
        self.client
            .create_topic(ERASED, &self.run.cluster.nodes(), &settings)
    }

    /// A reader that has a value must get its tombstone, unless it has paused for `delete.retention.ms`.
    pub(super) fn erase_value(&mut self) -> Result<()> {
        let key = Bytes::from(format!("key{}", self.rng.random::<u64>()));
        let offset = self.write_beside_others(&key, Some(Bytes::from_static(MARKER)))?;
        pause(&mut self.rng, 600);
        let tombstone = self.write_beside_others(&key, None)?;
        let mut had_value = None;
        let began = Instant::now();
        // The value stays readable for as long as the slowest tier or replica has it.
        while began.elapsed() < DELETE_RETENTION * 2 {
            let asked = Instant::now();
            if self
                .read_erased(offset)?
                .is_none_or(|keys| keys.get(&offset) != Some(&key))
            {
                break;
            }
            had_value = Some(asked);
            if self.rng.random_bool(0.15) {
                break;
            }
            pause(&mut self.rng, 200);
        }
        self.disturb_erased_topic()?;
        pause(&mut self.rng, 1200);
        let keys = self.read_erased(tombstone)?;
        if let Some((keys, asked)) = keys.zip(had_value)
            && asked.elapsed() < DELETE_RETENTION
        {
            if keys.get(&tombstone) != Some(&key) {
                bail!(Rule::MissedTombstone.broken(format!(
                    "offset {offset} of t{ERASED} was read {:?} ago, and its tombstone {tombstone} is gone",
                    asked.elapsed()
                )));
            }
            self.run.count("(tombstones read after a pause)");
        }
        Ok(())
    }

    /// Waits until no byte of the bucket, the logs or the caches has an erased value, and deletes the topic.
    pub fn audit_erasure(&mut self) -> Result<()> {
        let cluster = &self.run.cluster;
        let audited = self.client.retry("the erasure", |_| {
            let store = &cluster.store.server;
            let mut objects = store.keys().into_iter();
            let object =
                objects.find(|key| store.object(key).is_some_and(|bytes| has_marker(&bytes)));
            let mut directories = cluster
                .nodes()
                .into_iter()
                .map(|node| cluster.path(node, ""));
            let found = object
                .map(PathBuf::from)
                .or_else(|| directories.find_map(|path| find_marker(&path)));
            found.map_or(Ok(()), |path| {
                std::thread::sleep(Duration::from_millis(300));
                Err(Unavailable(format!("{} has an erased value", path.display())).into())
            })
        });
        audited.map_err(|error| match error.downcast::<Violation>() {
            Ok(late) => Rule::NotErased.broken(late.detail).into(),
            Err(error) => error,
        })?;
        self.client.delete_topic(ERASED)
    }

    fn disturb_erased_topic(&mut self) -> Result<()> {
        if self.rng.random() {
            let settings = settings(self.rng.random(), pick(&mut self.rng, &[None, Some(1)]));
            // An eviction forbids the disabling.
            return tolerate(
                self.client.configure_topic(ERASED, &settings),
                &[ErrorCode::InvalidConfig],
            )
            .map(drop);
        }
        let mut nodes = self.run.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        self.client.reassign(ERASED, &nodes)?;
        // The preferred replica may be down.
        let _ = self.client.elect(ERASED);
        Ok(())
    }

    /// Returns the offset of the record. Others in its batch stay, so that the log hardly shrinks.
    fn write_beside_others(&mut self, key: &Bytes, value: Option<Bytes>) -> Result<i64> {
        let session = self.client.init_producer(None, Protocol::V2, 0)?;
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer_id = session.producer_id;
        builder.producer_epoch = session.producer_epoch;
        builder.base_sequence = 0;
        let others = (0..pick(&mut self.rng, &[0, 200])).map(|_| {
            (
                Bytes::from(format!("other{}", self.rng.random::<u64>())),
                Some(Bytes::from_static(b"stays")),
            )
        });
        for (key, value) in [(key.clone(), value)].into_iter().chain(others) {
            builder.push(&RecordToWrite {
                timestamp: now_ms(),
                key: Some(key),
                value,
                headers: vec![RecordHeader {
                    key: Bytes::from_static(ID_HEADER),
                    value: Some(Bytes::from_static(&[0; 8])),
                }],
            });
        }
        let batch = Batch {
            topic: ERASED,
            ids: Vec::new(),
            bytes: builder.build(),
        };
        self.client.retry("Produce to the erased topic", |client| {
            client.produce(&batch, Some(&session))
        })
    }

    /// The keys of the first batches from `offset` on; `None` if disabling has moved the log start past it.
    fn read_erased(&mut self, offset: i64) -> Result<Option<BTreeMap<i64, Bytes>>> {
        let plan = FetchPlan {
            topic: ERASED,
            offset,
            isolation: ReadUncommitted,
            max_bytes: 1,
            known_leader_epoch: self.run.partition_state(ERASED).leader_epoch,
        };
        let fetched = tolerate(
            self.fetch_some(plan, offset + 1),
            &[ErrorCode::OffsetOutOfRange],
        )?;
        let (start, _) = self.client.list_offset(ERASED, EARLIEST, ReadUncommitted)?;
        let keys = fetched.filter(|_| start <= offset).map(|fetched| {
            let keys = fetched
                .records
                .into_iter()
                .filter_map(|record| match record.content {
                    Content::Visible(_, payload) => Some((record.offset, payload.key)),
                    _ => None,
                });
            keys.collect()
        });
        Ok(keys)
    }
}

/// Also looks into a Parquet file.
fn has_marker(bytes: &[u8]) -> bool {
    let has = |bytes: &[u8]| memchr::memmem::find(bytes, MARKER).is_some();
    let mut decoder = LogDecoder::default();
    decoder.push(bytes);
    has(bytes) || std::iter::from_fn(|| decoder.next_bytes().ok()?).any(|batches| has(&batches))
}

fn find_marker(path: &Path) -> Option<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .find_map(|entry| find_marker(&entry.path())),
        Err(_) => std::fs::read(path)
            .is_ok_and(|bytes| has_marker(&bytes))
            .then(|| path.to_owned()),
    }
}
