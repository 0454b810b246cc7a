//! The publisher on a store in memory, whose segments have only side objects.

use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use strandline_metadata::{ClusterImage, MetadataRecord, TieringState};
use strandline_table::{FileFacts, FileSummary};
use strandline_types::{
    BrokerId, Contents, Extent, LeaderEpoch, ObjectKind, Offset, RemoteFormat, RemoteLogSegmentId,
    RemoteLogSegmentMetadata,
};
use uuid::Uuid;

use super::*;
use crate::collector::delete_all;
use crate::crc32c;
use crate::manifest::{ManifestPage, entry_of};
use crate::meter::Operation;
use crate::orphans::tests::{cache_of, memory_config};
use crate::planner::tests::remote_segment;
use crate::side::{SectionKind, SideBuilder};
use crate::store::RemoteStore;

struct Table {
    store: RemoteStore,
    tables: TableStore,
    image: ClusterImage,
    topic: TopicId,
    publisher: Publisher,
    uploads: u64,
}

impl Table {
    async fn new() -> Self {
        let store = RemoteStore::connect(&memory_config()).await.unwrap();
        store.set_owned();
        let topic = remote_segment(0, 1).partition.topic_id;
        Self {
            tables: TableStore::new(store.clone(), None, cache_of(&store)),
            store,
            image: ClusterImage::default(),
            topic,
            publisher: Publisher::new(topic),
            uploads: 0,
        }
    }

    fn next_id(&mut self) -> RemoteLogSegmentId {
        self.uploads += 1;
        RemoteLogSegmentId::numbered(self.uploads, Uuid::nil())
    }

    async fn put(&self, key: &str, bytes: bytes::Bytes) {
        let path = self.store.keys.object(key);
        self.store.uploads.put(&path, bytes.into()).await.unwrap();
    }

    /// A file with a row for each offset from `rows_from` on.
    async fn file(
        &mut self,
        base: Offset,
        rows_from: Offset,
        end: Offset,
    ) -> RemoteLogSegmentMetadata {
        let facts = FileFacts {
            rows_from,
            rows: (end - rows_from) as u64,
            offsets: Some((rows_from, end - 1)),
            ..FileFacts::default()
        };
        let side = SideBuilder::default()
            .section(SectionKind::ChunkChecksums, vec![0, 0, 1, 0, 0, 0, 0, 0])
            .blocks(&FileSummary {
                facts,
                blocks: Vec::new(),
            })
            .build();
        let entry = RemoteLogSegmentMetadata {
            id: self.next_id().in_format(RemoteFormat::Parquet),
            contents: Contents::own((100, 0), (side.len() as u64, crc32c(&side))),
            ..remote_segment(base, end)
        };
        self.put(&entry.key(ObjectKind::Side), side).await;
        entry
    }

    async fn add(
        &mut self,
        base: Offset,
        rows_from: Offset,
        end: Offset,
    ) -> RemoteLogSegmentMetadata {
        let entry = self.file(base, rows_from, end).await;
        self.commit(&entry);
        entry
    }

    fn commit(&mut self, entry: &RemoteLogSegmentMetadata) {
        let record = MetadataRecord::RemoteSegment(entry.clone());
        self.image.apply(record);
    }

    /// A page of files with one offset each.
    async fn add_page(&mut self, offsets: std::ops::Range<Offset>) {
        let mut segments = Vec::new();
        for offset in offsets {
            segments.push(self.file(offset, offset, offset + 1).await);
        }
        let page = ManifestPage::new(segments).unwrap();
        let bytes = page.encode();
        let extent = Extent::own(bytes.len() as u64, crc32c(&bytes));
        let leader = (BrokerId(1), LeaderEpoch(0));
        let entry = entry_of(self.next_id(), &page, extent, leader, 0).unwrap();
        self.put(&entry.key(ObjectKind::Page), bytes).await;
        self.commit(&entry);
    }

    /// Returns the number of requests.
    async fn update(&mut self) -> u64 {
        let meter = self.store.meter.clone();
        let requests = || {
            Operation::ALL
                .map(|one| meter.read(one).0)
                .iter()
                .sum::<u64>()
        };
        let before = requests();
        let updating = self.publisher.update(&self.tables, &self.image, 0);
        updating.await.unwrap();
        requests() - before
    }

    async fn summary(&self) -> TableSummary {
        let table = load_table(&self.tables, self.topic).await.unwrap();
        table.unwrap().summary().unwrap()
    }

    async fn condition(&self) -> Option<Condition> {
        let version = load_table(&self.tables, self.topic).await.unwrap()?;
        let condition = self.tables.condition(&self.image, self.topic, &version);
        Some(condition.await.unwrap())
    }

    /// The rows, and the missing offsets.
    async fn contents(&mut self) -> (u64, Vec<(Offset, Offset)>) {
        self.update().await;
        let summary = self.summary().await;
        let missing = summary.missing_offsets.iter();
        let missing = missing.map(|range| (range.start_offset, range.end_offset));
        (summary.rows, missing.collect())
    }

    async fn metadata_objects(&self) -> Vec<object_store::path::Path> {
        let folder = self.store.keys.object(&folder_of(self.topic));
        let listed: Result<Vec<_>, _> = self.store.reads.list(Some(&folder)).try_collect().await;
        let objects = listed.unwrap().into_iter();
        objects.map(|object| object.location).collect()
    }
}

#[tokio::test]
async fn one_new_segment_costs_the_same_requests_among_1_000_and_100_000() {
    let mut costs = Vec::new();
    for count in [1_000, 100_000] {
        let mut table = Table::new().await;
        for start in (0..count).step_by(1000) {
            table.add_page(start..start + 1000).await;
        }
        table.add(count, count, count + 1).await;
        table.update().await;
        assert_eq!(table.update().await, 0, "nothing has changed");
        table.add(count + 1, count + 1, count + 2).await;
        let of_segment = table.update().await;
        // Another broker continues from the bucket.
        table.publisher = Publisher::new(table.topic);
        costs.push((of_segment, table.update().await));
        assert_eq!(table.contents().await, (count as u64 + 2, Vec::new()));
    }
    assert_eq!(costs, [(6, 4); 2]);
}

#[tokio::test]
async fn every_offset_has_one_row_or_is_named_as_missing() {
    let mut table = Table::new().await;
    let first = table.add(0, 0, 10).await;
    // The segment of another leader begins earlier.
    table.add(5, 10, 20).await;
    assert_eq!(table.contents().await, (20, vec![]));
    // Its writer has not known the segment before it.
    table.add(15, 15, 30).await;
    assert_eq!(table.contents().await, (20, vec![(20, 30)]));
    let last = table.add(30, 30, 40).await;
    table.commit(&remote_segment(40, 50));
    table.add(60, 60, 70).await;
    let missing = vec![(20, 30), (40, 50), (50, 60)];
    assert_eq!(table.contents().await, (40, missing));
    assert_eq!(table.summary().await.plain_segments, 1);

    // An unclean election cuts one file, and DeleteRecords another.
    table.commit(&RemoteLogSegmentMetadata {
        end_offset: 35,
        ..last
    });
    table.image.apply(MetadataRecord::Tiering {
        partition: first.partition,
        state: TieringState {
            log_start_offset: 3,
            ..TieringState::default()
        },
    });
    assert_eq!(table.condition().await, Some(Condition::Outdated));
    let missing = vec![(3, 10), (20, 35), (35, 40), (40, 50), (50, 60)];
    assert_eq!(table.contents().await, (20, missing));
}

#[tokio::test]
async fn a_file_without_its_side_object_is_missing_until_the_repair() {
    let mut table = Table::new().await;
    table.add(0, 0, 10).await;
    let key = table.add(10, 10, 20).await.key(ObjectKind::Side);
    let side = table.tables.get(&key).await.unwrap().unwrap();
    let path = table.store.keys.object(&key);
    delete_all(&table.store, vec![path]).await.unwrap();
    assert_eq!(table.contents().await, (10, vec![(10, 20)]));
    table.put(&key, side).await;
    assert_eq!(table.contents().await, (20, vec![]));
}

#[tokio::test]
async fn each_lost_or_damaged_metadata_object_is_written_again() {
    for (position, is_lost) in (0..5).flat_map(|at| [(at, true), (at, false)]) {
        let mut table = Table::new().await;
        table.add_page(0..10).await;
        table.add(10, 10, 20).await;
        table.update().await;
        let objects = table.metadata_objects().await;
        assert_eq!(objects.len(), 5);
        let (uploads, path) = (&table.store.uploads, &objects[position]);
        if is_lost {
            delete_all(&table.store, vec![path.clone()]).await.unwrap();
        } else {
            uploads.put(path, "x".into()).await.unwrap();
        }
        assert_ne!(table.condition().await, Some(Condition::Current), "{path}");
        for _ in 0..12 {
            table.update().await;
        }
        assert_eq!(table.contents().await, (20, vec![]), "{path}");
        assert_eq!(table.condition().await, Some(Condition::Current));
        let expired = table.publisher.expired(Duration::ZERO);
        table
            .publisher
            .delete(&table.tables, expired)
            .await
            .unwrap();
        let mut sizes = Vec::new();
        for path in table.metadata_objects().await {
            let bytes = table.store.reads.get(&path).await.unwrap().bytes().await;
            sizes.extend(
                Some(bytes.unwrap())
                    .filter(|bytes| bytes != "x")
                    .map(|b| b.len()),
            );
        }
        assert_eq!(sizes.len(), 5, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_metadata_of_an_earlier_version_stay_for_running_queries() {
    let hour = Duration::from_secs(3600);
    let mut table = Table::new().await;
    for offset in 0..2 {
        table.add(offset, offset, offset + 1).await;
        table.update().await;
        assert!(table.publisher.expired(hour).is_empty());
    }
    tokio::time::advance(hour).await;
    let expired = table.publisher.expired(hour);
    assert_eq!(expired.len(), 3, "a manifest, its list and a metadata file");
    table
        .publisher
        .delete(&table.tables, expired)
        .await
        .unwrap();
    assert_eq!(table.metadata_objects().await.len(), 4);
    assert_eq!(table.contents().await, (2, vec![]));
}
