//! Executes the garbage collector's decisions, loses manifest pages, and deletes orphans.

use std::sync::Arc;

use rand::RngExt;
use rand::seq::IteratorRandom;
use strandline_metadata::controller::BundleCommand;
use strandline_metadata::recovery::Pins;
use strandline_tiering::collector::Garbage;
use strandline_tiering::known::KnownObjects;
use strandline_tiering::manifest::ManifestPage;
use strandline_types::{MonotonicMs, ObjectKey, RemoteLogSegmentMetadata};

use super::bucket::Object;
use super::cluster::Cluster;

impl Cluster {
    /// One step of a broker's collector. Brokers with different images may collect the same garbage, so all of them do here.
    pub fn collect(&mut self, at: usize) {
        let now = MonotonicMs::new(self.now);
        let broker = &mut self.brokers[at % 3];
        match broker.garbage.pop() {
            _ if !broker.up => {}
            None => {
                broker.chosen_in = broker.image.clone();
                let chosen = broker.collector.choose(&broker.image, now, 8, |_| true);
                broker
                    .garbage
                    .extend(chosen.into_iter().map(|garbage| (garbage, false)));
                self.submit(BundleCommand::ReleaseUnneeded).unwrap();
            }
            Some((_, false)) if self.store_is_down => {}
            Some((garbage, false)) => {
                self.delete(at, &garbage);
                self.brokers[at % 3].garbage.push((garbage, true));
            }
            Some((garbage, true)) => {
                if let Some(command) = broker.collector.deleted(garbage, now) {
                    let _ = self.submit(command);
                    self.hear(at);
                }
            }
        }
    }

    fn delete(&mut self, at: usize, garbage: &Garbage) {
        let image = &self.brokers[at % 3].chosen_in;
        let objects = &mut self.bucket.objects;
        let before = objects.len();
        match garbage {
            Garbage::Entry(entry) => {
                let names = entry.objects();
                objects.retain(|_, object| !names.contains(&object.name));
            }
            Garbage::Bundle(bundle) => objects.retain(|_, object| object.bundle != Some(bundle.id)),
            Garbage::Topic { id, .. } => {
                let pins = Pins::of(image);
                let left = image.left_by(*id);
                objects.retain(
                    |_,
                     Object {
                         entry,
                         name,
                         bundle,
                         ..
                     }| {
                        let is_own = entry.partition.topic_id == *id && bundle.is_none();
                        !(is_own || left.contains(name))
                            || image.is_shared(name)
                            || pins.holds_object(*id, name)
                    },
                );
            }
        }
        let has_deleted = objects.len() < before;
        self.points.is_checked &= !has_deleted;
        self.count("collected", has_deleted);
        self.count(
            "bundle deleted",
            has_deleted && matches!(garbage, Garbage::Bundle(_)),
        );
    }

    pub fn step_losses(&mut self, at: usize) {
        match self.mixing.random_range(0..40) {
            0 => {
                let entries = self
                    .image
                    .remote_log(self.id(at))
                    .into_iter()
                    .flat_map(|log| log.readable());
                let pages = entries.filter(|entry| entry.page().is_some());
                self.bucket
                    .lost
                    .extend(pages.choose(&mut self.mixing).map(|page| page.id));
            }
            1 => self.delete_orphans(),
            _ => {}
        }
    }

    /// Makes a page from the side objects that no other entry accounts for.
    pub fn rebuild_page(
        &self,
        at: usize,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, String> {
        let log = self.heard_log(at).ok_or("the remote log is gone")?;
        let mut bases = log.readable().map(|other| other.base_offset);
        let behind = bases
            .find(|base| *base > entry.base_offset)
            .unwrap_or(i64::MAX);
        let offsets = entry.base_offset..behind.min(entry.end_offset);
        let segments = self
            .bucket
            .objects
            .values()
            .filter(|object| object.page.is_none());
        let segments = segments.map(|object| object.entry.clone());
        let segments =
            segments.filter(|s| offsets.contains(&s.base_offset) && log.find(s.id).is_none());
        let page = ManifestPage::covering(entry, segments.collect());
        page.map(Arc::new).map_err(|error| error.to_string())
    }

    /// An object that a lost page may name is no orphan.
    pub fn delete_orphans(&mut self) {
        let entries = self.image.remote_logs().flat_map(|(_, log)| log.segments());
        let known = KnownObjects::new(entries, self.image.shared_objects().keys());
        let is_orphan = |object: &Object| {
            let key = ObjectKey::parse(&object.name.key).unwrap();
            let lacks = |entry: &RemoteLogSegmentMetadata| {
                let page = self
                    .bucket
                    .page(entry)
                    .filter(|_| !self.bucket.lost.contains(&entry.id));
                page.is_some_and(|page| !page.names(entry, key.id))
            };
            !known.is_live(&object.name, &key) && known.pages_about(&key).all(lacks)
        };
        let orphans = self
            .bucket
            .objects
            .iter()
            .filter(|(_, object)| is_orphan(object));
        let orphans: Vec<_> = orphans.map(|(id, _)| *id).collect();
        self.bucket.objects.retain(|id, _| !orphans.contains(id));
        self.count("orphans", !orphans.is_empty());
    }
}
