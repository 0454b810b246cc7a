//! The work of brokers: copy, clone, write pages, delete and purge, each step on its own and on an image of its own.

use std::sync::Arc;

use rand::RngExt;
use strandline_metadata::controller::{Command, NewPage, RemoteLogCut, TakenFromPage};
use strandline_metadata::{ClusterImage, RemoteLogImage};
use strandline_tiering::manifest::{ManifestPage, Taken, entry_of};
use strandline_types::{
    BrokerId, Contents, Extent, LeaderEpoch, ObjectKey, ObjectKind, ObjectName, Offset,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicIdPartition,
};

use super::world::{Body, World};

pub struct Node {
    pub id: BrokerId,
    /// The metadata, as far as the broker has applied it.
    pub image: ClusterImage,
    pub work: Vec<Work>,
}

/// Something that takes several steps.
pub struct Work {
    pub begun: u64,
    next: Next,
}

enum Next {
    Upload(RemoteLogSegmentMetadata),
    Finish(RemoteLogSegmentMetadata),
    AddPage(NewPage),
}

impl Node {
    pub fn new(id: BrokerId) -> Self {
        Self {
            id,
            image: ClusterImage::default(),
            work: Vec::new(),
        }
    }

    fn leader_epoch(&self, tp: TopicIdPartition) -> Option<LeaderEpoch> {
        let state = self.image.partition(tp)?;
        (state.leader == Some(self.id)).then_some(state.leader_epoch)
    }

    fn log(&self, tp: TopicIdPartition) -> Arc<RemoteLogImage> {
        self.image.remote_log(tp).cloned().unwrap_or_default()
    }
}

impl World {
    /// A partition that the broker believes to lead, and its epoch.
    fn led(&mut self, at: usize) -> Option<(TopicIdPartition, LeaderEpoch)> {
        let image = self.nodes[at].image.clone();
        let tp = self.any_partition(&image)?;
        Some((tp, self.nodes[at].leader_epoch(tp)?))
    }

    fn page(&self, entry: &RemoteLogSegmentMetadata) -> Option<ManifestPage> {
        let object = self.bucket.get(entry.objects().first()?)?;
        match &object.body {
            Body::Page(page) => Some(page.clone()),
            _ => None,
        }
    }

    fn segments_if_readable(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Option<Vec<RemoteLogSegmentMetadata>> {
        match entry.page() {
            Some(_) => Some(self.page(entry)?.named_by(entry)),
            None => Some(vec![entry.clone()]),
        }
    }

    fn start(&mut self, at: usize, contents: Contents) {
        let Some((partition, leader_epoch)) = self.led(at) else {
            return;
        };
        let node = &self.nodes[at];
        let log = node.log(partition);
        let end = log.highest_remote_offset() + 1;
        let overlap = self.random.random_range(0..3).min(end);
        let base_offset: Offset = end - overlap;
        let segment = RemoteLogSegmentMetadata {
            id: self.new_id(),
            partition,
            base_offset,
            end_offset: end + self.random.random_range(1..5),
            max_timestamp_ms: 0,
            broker_id: self.nodes[at].id,
            leader_epoch,
            event_timestamp_ms: 0,
            segment_leader_epochs: vec![],
            state: RemoteLogSegmentState::CopySegmentStarted,
            contents,
        };
        if self.submit(Command::UpdateRemoteSegment(segment.clone())) {
            self.begin(at, Next::Upload(segment));
        }
    }

    fn begin(&mut self, at: usize, next: Next) {
        let begun = self.now;
        self.nodes[at].work.push(Work { begun, next });
    }

    pub fn start_copy(&mut self, at: usize) {
        self.start(at, Contents::own((100, 0), (10, 0)));
    }

    /// A segment whose records are in objects that another names, of any topic, as far as this broker knows.
    pub fn start_clone(&mut self, at: usize) {
        let image = self.nodes[at].image.clone();
        let Some(tp) = self.any_partition(&image) else {
            return;
        };
        let log = self.nodes[at].log(tp);
        let readable: Vec<_> = log.readable().collect();
        let chosen = self.random.random_range(0..readable.len().max(1));
        let Some(entry) = readable.get(chosen) else {
            return;
        };
        // Segments of a page have no entry of their own: the controller refuses them unless they are shared already.
        let segments = self.segments_if_readable(entry).unwrap_or_default();
        let Some(source) = segments.first() else {
            return;
        };
        let Contents::Segment { log, .. } = &source.contents else {
            return;
        };
        let named = log.iter().map(|extent| Extent {
            key: Some(source.object_of(extent, ObjectKind::Log).key),
            ..extent.clone()
        });
        self.start(
            at,
            Contents::Segment {
                log: named.collect(),
                side: vec![Extent::own(10, 0)],
            },
        );
    }

    /// Goes on with something that is under way.
    pub fn go_on(&mut self, at: usize) {
        let count = self.nodes[at].work.len();
        if count == 0 {
            return;
        }
        let chosen = self.random.random_range(0..count);
        match self.nodes[at].work.swap_remove(chosen).next {
            Next::Upload(segment) => {
                let finished = RemoteLogSegmentMetadata {
                    state: RemoteLogSegmentState::CopySegmentFinished,
                    ..segment
                };
                for (extent, kind) in finished.extents().filter(|(e, _)| e.key.is_none()) {
                    let body = match kind {
                        ObjectKind::Side => Body::Side(finished.clone()),
                        _ => Body::Log,
                    };
                    self.put(finished.object_of(extent, kind), body);
                }
                self.begin(at, Next::Finish(finished));
            }
            Next::Finish(segment) => {
                let mut extents = segment.extents();
                let is_clone = extents.any(|(extent, _)| extent.key.is_some());
                drop(extents);
                match self.submit(Command::UpdateRemoteSegment(segment)) {
                    true if is_clone => self.counts.clones += 1,
                    true => self.counts.copies += 1,
                    false => self.counts.refused += 1,
                }
            }
            Next::AddPage(new) => {
                if self.submit(Command::AddPage(new)) {
                    self.counts.pages += 1;
                } else {
                    self.counts.refused += 1;
                }
            }
        }
    }

    /// Puts some neighbours into a page.
    pub fn start_page(&mut self, at: usize) {
        let Some((tp, epoch)) = self.led(at) else {
            return;
        };
        let log = self.nodes[at].log(tp);
        let readable: Vec<_> = log.readable().cloned().collect();
        let first = self.random.random_range(0..readable.len().max(1));
        let count = self.random.random_range(1..6);
        let run: Vec<_> = readable.iter().skip(first).take(count).cloned().collect();
        let behind = readable.get(first + run.len());
        let splits = |a: Option<&RemoteLogSegmentMetadata>,
                      b: Option<&RemoteLogSegmentMetadata>| {
            matches!((a, b), (Some(a), Some(b)) if a.base_offset == b.base_offset)
        };
        let before = first.checked_sub(1).and_then(|at| readable.get(at));
        if splits(run.last(), behind) || splits(before, run.first()) {
            return;
        }
        let segments = run.iter().map(|entry| self.segments_if_readable(entry));
        let segments: Option<Vec<_>> = segments.collect();
        let page = segments.and_then(|segments| ManifestPage::new(segments.concat()));
        let Some(page) = page else { return };
        self.upload_page(at, epoch, page, &run);
    }

    fn upload_page(
        &mut self,
        at: usize,
        epoch: LeaderEpoch,
        page: ManifestPage,
        replaces: &[RemoteLogSegmentMetadata],
    ) {
        let (id, leader) = (self.new_id(), (self.nodes[at].id, epoch));
        let Some(mut entry) = entry_of(id, &page, Extent::own(1, 1), leader, 0) else {
            return;
        };
        let key = entry.key(ObjectKind::Page);
        if let Contents::Page(summary) = &mut entry.contents {
            summary.extent.key = Some(key.clone());
        }
        // A page that was cut ends before its segments do.
        let end = replaces.iter().map(|entry| entry.end_offset).max();
        entry.end_offset = end.unwrap_or(entry.end_offset);
        self.put(ObjectName { store: None, key }, Body::Page(page));
        let replaces = replaces.iter().map(|entry| entry.id).collect();
        self.begin(
            at,
            Next::AddPage(NewPage {
                page: entry,
                replaces,
            }),
        );
    }

    /// Deletes the first segments of a partition.
    pub fn retain(&mut self, at: usize) {
        let Some((tp, epoch)) = self.led(at) else {
            return;
        };
        let log = self.nodes[at].log(tp);
        let Some(first) = log.readable().next().cloned() else {
            return;
        };
        let in_part = first.page().is_some() && self.random.random_range(0..4) > 0;
        if in_part {
            let until = self
                .random
                .random_range(first.base_offset..first.end_offset)
                + 1;
            self.take_from(at, epoch, &first, until);
        } else {
            self.submit(Command::UpdateRemoteSegment(RemoteLogSegmentMetadata {
                state: RemoteLogSegmentState::DeleteSegmentStarted,
                ..first
            }));
        }
    }

    fn take_from(
        &mut self,
        at: usize,
        leader_epoch: LeaderEpoch,
        entry: &RemoteLogSegmentMetadata,
        until: Offset,
    ) {
        let most = self.random.random_range(1..4);
        let taken = match self.page(entry) {
            Some(page) => page.take(entry, until, most),
            None if entry.is_readable() => return,
            None => Taken::default(),
        };
        let count = taken.segments.len() as u64;
        let done = self.submit(Command::TakeFromPage(TakenFromPage {
            partition: entry.partition,
            broker_id: self.nodes[at].id,
            leader_epoch,
            page: entry.id,
            segments: taken.segments,
            rest: taken.rest,
            event_timestamp_ms: 0,
        }));
        self.counts.taken += if done { count } else { 0 };
    }

    /// Deletes the objects of an unreadable entry, or an unfinished copy that this broker does not go on with.
    pub fn clean_up(&mut self, at: usize) {
        let Some((tp, epoch)) = self.led(at) else {
            return;
        };
        let log = self.nodes[at].log(tp);
        let running = |entry: &RemoteLogSegmentMetadata| {
            let mut work = self.nodes[at].work.iter();
            work.any(|work| match &work.next {
                Next::Upload(segment) | Next::Finish(segment) => segment.id == entry.id,
                Next::AddPage(_) => false,
            })
        };
        let dead = log.segments().filter(|s| !s.is_readable() && !running(s));
        for entry in dead.cloned().collect::<Vec<_>>() {
            if entry.state == RemoteLogSegmentState::CopySegmentStarted {
                let (partition, id) = (tp, entry.id);
                self.submit(Command::AbandonCopy { partition, id });
                continue;
            }
            if entry.page().is_some() {
                self.take_from(at, epoch, &entry, Offset::MAX);
                continue;
            }
            for object in entry.objects() {
                self.bucket.remove(&object);
            }
            self.submit(Command::UpdateRemoteSegment(RemoteLogSegmentMetadata {
                state: RemoteLogSegmentState::DeleteSegmentFinished,
                ..entry
            }));
        }
    }

    /// Removes the objects of deleted topics.
    pub fn purge(&mut self, at: usize) {
        let image = self.nodes[at].image.clone();
        for (id, _) in image.purging() {
            let left = image.left_by(*id);
            self.bucket.retain(|name, _| {
                let key = ObjectKey::parse(&name.key);
                let is_below = key.is_some_and(|key| key.partition.topic_id == *id);
                !left.contains(name) && (image.is_shared(name) || !is_below)
            });
            self.submit(Command::TopicPurged(*id));
        }
    }

    pub fn cut(&mut self, at: usize) {
        let Some((partition, leader_epoch)) = self.led(at) else {
            return;
        };
        let end = self.nodes[at].log(partition).highest_remote_offset() + 1;
        let from = end - self.random.random_range(0..20).min(end);
        let gap = self.new_id();
        // This world has no replicas that could fall behind, so the election is only stated.
        self.image
            .apply(strandline_metadata::MetadataRecord::UncleanElection {
                partition,
                leader_epoch,
            });
        self.submit(Command::CutRemoteLog(RemoteLogCut {
            partition,
            broker_id: self.nodes[at].id,
            leader_epoch,
            from,
            resumes_at: from,
            gap,
            gap_leader_epochs: vec![],
            event_timestamp_ms: 0,
        }));
    }

    /// The bucket loses a page, or a leader makes a lost one anew from the side objects.
    pub fn lose_or_rebuild(&mut self, at: usize) {
        let Some((tp, epoch)) = self.led(at) else {
            return;
        };
        let log = self.nodes[at].log(tp);
        let pages: Vec<_> = log.readable().filter(|s| s.page().is_some()).collect();
        let chosen = self.random.random_range(0..pages.len().max(1));
        // A lost page is made anew before another is lost.
        let lost = pages.iter().find(|entry| self.page(entry).is_none());
        let Some(entry) = lost.or(pages.get(chosen)).copied() else {
            return;
        };
        if self.page(entry).is_some() {
            entry.objects().iter().for_each(|page| {
                self.bucket.remove(page);
            });
            return;
        }
        let behind = log.readable().find(|s| s.base_offset > entry.base_offset);
        let offsets = entry.base_offset..entry.end_offset;
        let segments = self.bucket.iter().filter_map(|(name, object)| {
            let key = ObjectKey::parse(&name.key)?;
            let Body::Side(segment) = &object.body else {
                return None;
            };
            let is_of_page = key.partition == tp
                && offsets.contains(&key.base_offset)
                && log.find(key.id).is_none()
                && behind.is_none_or(|s| key.base_offset < s.base_offset);
            is_of_page.then(|| segment.clone())
        });
        if let Ok(page) = ManifestPage::covering(entry, segments.collect()) {
            self.counts.rebuilt += 1;
            self.upload_page(at, epoch, page, std::slice::from_ref(entry));
        }
    }
}
