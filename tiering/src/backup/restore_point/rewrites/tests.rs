use uuid::Uuid;

use super::*;
use crate::keys::PointKey;

/// In restore points: a day of them at the default interval is too slow for a test.
const RETENTION: u64 = 144;

fn id(topic: u128, partition: i32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId(Uuid::from_u128(topic)),
        partition,
    }
}

/// Takes restore points as one broker does. Each offset is one byte.
struct Writer {
    point: RestorePoint,
    tiered: TieredRuns,
    /// The offsets in each bundle.
    contents: BTreeMap<TailBundleId, Vec<(TopicIdPartition, std::ops::Range<Offset>)>>,
}

impl Writer {
    fn new() -> Self {
        let key = PointKey {
            id: 0,
            time_ms: 0,
            is_complete: true,
        };
        Self {
            point: RestorePoint {
                key,
                image: Vec::new(),
                tails: BTreeMap::new(),
                bundles: BTreeMap::new(),
                unavailable: BTreeSet::new(),
            },
            tiered: TieredRuns::default(),
            contents: BTreeMap::new(),
        }
    }

    fn take(&mut self, change: impl FnOnce(&mut BTreeMap<TopicIdPartition, Tail>)) {
        let mut next = self.point.clone();
        next.key.id += 1;
        let point = next.key.id;
        let rewrites = self
            .tiered
            .rewrites(&self.point, point.saturating_sub(RETENTION), |_| false);
        change(&mut next.tails);
        let mut tails = Vec::new();
        for (partition, mut tail) in std::mem::take(&mut next.tails) {
            let start_offset = tail.start_offset;
            tail.runs.retain(|run| run.end_offset > start_offset);
            self.upload(
                partition,
                &mut tail,
                TailBundleId::fresh(point, 0),
                &mut next,
            );
            tails.push(TailRewrite::new(partition, tail, &rewrites));
        }
        merge_fresh_runs(&mut tails, point, u64::MAX);
        for (number, group) in (0..).zip(group_rewrites(tails)) {
            for mut one in group {
                self.upload(
                    one.partition,
                    &mut one.tail,
                    TailBundleId::settled(point, number),
                    &mut next,
                );
                next.tails.insert(one.partition, one.tail);
            }
        }
        let named = next.runs_by_bundle();
        next.bundles.retain(|bundle, _| named.contains_key(bundle));
        self.tiered.note(&self.point, &next);
        self.point = next;
    }

    fn upload(
        &mut self,
        partition: TopicIdPartition,
        tail: &mut Tail,
        bundle: TailBundleId,
        point: &mut RestorePoint,
    ) {
        for offsets in tail.missing() {
            let length = (offsets.end - offsets.start) as u64;
            *point.bundles.entry(bundle).or_default() += length;
            tail.runs.push(Run {
                base_offset: offsets.start,
                end_offset: offsets.end,
                bundle,
                position: 0,
                length,
                crc32c: 0,
            });
            self.contents
                .entry(bundle)
                .or_default()
                .push((partition, offsets));
        }
        tail.runs.sort_by_key(|run| run.base_offset);
    }

    /// The most uploads of one offset of a topic.
    fn most_uploads(&self, topic: u128) -> usize {
        let mut uploads = BTreeMap::<_, usize>::new();
        for (partition, offsets) in self.contents.values().flatten() {
            for offset in offsets
                .clone()
                .filter(|_| partition.topic_id == id(topic, 0).topic_id)
            {
                *uploads.entry((partition, offset)).or_default() += 1;
            }
        }
        uploads.into_values().max().unwrap()
    }

    fn names_deleted_records(&self) -> bool {
        let mut contents = self
            .point
            .bundles
            .keys()
            .flat_map(|bundle| &self.contents[bundle]);
        contents.any(|(partition, offsets)| {
            let tail = self.point.tails.get(partition);
            tail.is_none_or(|tail| tail.log_start_offset > offsets.start)
        })
    }
}

#[test]
fn unchanged_records_are_uploaded_at_most_twice_beside_topics_that_delete_theirs() {
    let [idle, slow, tiered, expiring] = [1, 2, 3, 4];
    for partitions in [2, 20] {
        let mut writer = Writer::new();
        for point in 0..10 * RETENTION as i64 {
            writer.take(|tails| {
                for partition in 0..partitions {
                    tails.entry(id(idle, partition)).or_default().end_offset = 100;
                    tails.entry(id(slow, partition)).or_default().end_offset += 1;
                    let tail = tails.entry(id(tiered, partition)).or_default();
                    tail.end_offset += 1;
                    if (point + 17 * i64::from(partition)) % 500 == 0 {
                        tail.start_offset = tail.end_offset;
                    }
                }
                let tail = tails.entry(id(expiring, 0)).or_default();
                tail.log_start_offset = tail.end_offset;
                tail.start_offset = tail.end_offset;
                tail.end_offset += 1;
            });
        }
        assert_eq!(
            [idle, slow, tiered].map(|topic| writer.most_uploads(topic)),
            [2; 3]
        );
        assert!(
            writer.contents.len() < 11 * RETENTION as usize,
            "{} PUTs",
            writer.contents.len()
        );
        let runs = writer
            .point
            .tails
            .values()
            .map(|tail| tail.runs.len())
            .max();
        assert!(runs < Some(100), "{runs:?} runs");
    }
}

#[test]
fn deleted_records_leave_the_named_bundles_within_a_retention() {
    type Deletion = fn(&mut BTreeMap<TopicIdPartition, Tail>);
    let deletions: [Deletion; 3] = [
        |tails| drop(tails.remove(&id(1, 0))),
        // The offset lies in a remote segment, and among the dead bytes of a settled bundle.
        |tails| tails.get_mut(&id(1, 0)).unwrap().log_start_offset = 1,
        |tails| {
            let tail = tails.get_mut(&id(1, 1)).unwrap();
            (tail.log_start_offset, tail.start_offset) = (1, 1);
        },
    ];
    for deletion in deletions {
        let mut writer = Writer::new();
        for _ in 0..100 {
            writer.take(|tails| {
                (0..3).for_each(|n| tails.entry(id(1, n)).or_default().end_offset += 1);
            });
        }
        writer.take(|tails| tails.get_mut(&id(1, 0)).unwrap().start_offset = 80);
        writer.take(deletion);
        assert!(writer.names_deleted_records());
        (0..RETENTION).for_each(|_| writer.take(|_| ()));
        assert!(!writer.names_deleted_records());
    }
}
