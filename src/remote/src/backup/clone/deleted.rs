//! Finds a deleted topic in the restore points, and the earlier topics of its name.
//!
//! An earlier topic never stands in for the last one. So the search first decides which topic is the
//! last, and only then looks for an intact copy of it. The decision needs only each restore point's
//! own object. If one of those is lost, the operator must name the topic by its id.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::recovery::{POINT_RETENTION, PointEntry, PointRequest};
use strandline_metadata::{ClusterImage, decode_image};
use strandline_tiering::restore_point::{
    ObjectError, PointKey, RestorePoint, dropped_points, read_base, read_point_object,
};
use strandline_tiering::store::RemoteStore;
use strandline_types::{TopicId, base64_id};

use super::cloning::{CloneReport, CloneRequest};
use super::source::{Source, namesakes};
use crate::{Recovery, RecoveryError};

/// The restore points before the last topic's creation that are read for earlier topics of the
/// name, besides the oldest.
const SEARCHED_POINTS: usize = 4;

struct Search<'a> {
    store: &'a RemoteStore,
    image: &'a ClusterImage,
    request: &'a CloneRequest,
    /// The finished restore points, the newest first.
    points: Vec<&'a PointEntry>,
    /// For each restore point that was read, its deleted topics of the name, the newest first.
    /// `None` if its object is lost.
    seen: BTreeMap<u64, Option<Vec<TopicId>>>,
    warnings: Vec<String>,
}

/// The newest deleted topic of the name in a restore point.
struct Candidate {
    id: TopicId,
    /// The topic was deleted after the start of this restore point.
    after_point: u64,
    /// Without its base.
    point: RestorePoint,
}

impl Search<'_> {
    /// Turns the loss of an object into a warning.
    fn unless_lost<T>(&mut self, read: Result<T, ObjectError>) -> Result<Option<T>, ObjectError> {
        match read {
            Err(error) if error.is_loss() => {
                let warning = error.to_string();
                if !self.warnings.contains(&warning) {
                    self.warnings.push(warning);
                }
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Reads no base, because a base has only remote segments.
    async fn read(&mut self, entry: &PointEntry) -> Result<Option<Candidate>, RecoveryError> {
        let read = read_point_object(self.store, PointKey::of(entry)).await;
        let Some((_, point)) = self.unless_lost(read)? else {
            self.seen.insert(entry.id, None);
            return Ok(None);
        };
        let mut outline = point.clone();
        outline.join_base(&[]);
        let image = decode_image(&outline.image)?;
        let mut ids = namesakes(&image, &self.request.topic);
        ids.retain(|id| self.image.topic_by_id(*id).is_none() && self.request.admits(*id));
        let candidate = ids.first().map(|&id| Candidate {
            id,
            after_point: image
                .unsaved_topic(id)
                .map_or(entry.id, |topic| topic.after_point),
            point,
        });
        self.seen.insert(entry.id, Some(ids));
        Ok(candidate)
    }

    fn is_lost(&self, entry: &PointEntry) -> bool {
        self.seen.get(&entry.id).is_some_and(Option::is_none)
    }

    fn was_seen_in(&self, topic: TopicId, entry: &PointEntry) -> bool {
        let ids = self.seen.get(&entry.id).and_then(Option::as_ref);
        ids.is_some_and(|ids| ids.contains(&topic))
    }

    async fn is_in(&mut self, topic: TopicId, entry: &PointEntry) -> Result<bool, RecoveryError> {
        if !self.seen.contains_key(&entry.id) {
            self.read(entry).await?;
        }
        Ok(self.was_seen_in(topic, entry))
    }

    /// A topic whose replicas are down stays in the restore points for longer than a later one. So
    /// the search continues back to the deletion of the first topic that it finds. The restore point
    /// that had started by then counts too, because it may have read the metadata later.
    async fn find_last(&mut self) -> Result<Option<Candidate>, RecoveryError> {
        let mut last = None::<Candidate>;
        let mut follows_loss = false;
        for entry in self.points.clone() {
            let is_known =
                |last: &Candidate| self.request.topic_id.is_some() || entry.id < last.after_point;
            if last.as_ref().is_some_and(is_known) {
                break;
            }
            if !entry.precedes_deletion && !follows_loss {
                continue;
            }
            let found = self.read(entry).await?;
            follows_loss = self.is_lost(entry);
            let is_later = |found: &Candidate| {
                last.as_ref()
                    .is_none_or(|last| last.id != found.id && self.was_seen_in(last.id, entry))
            };
            last = found.filter(is_later).or(last);
        }
        Ok(last)
    }

    /// The newest lost restore point that may have had a later topic of the name than `last`.
    fn doubt_about(&self, last: &Candidate) -> Option<u64> {
        let lost = self.points.iter().filter(|entry| self.is_lost(entry));
        let lost = lost.map(|entry| entry.id);
        let dropped = dropped_points(self.image.recovery()).map(|entry| entry.id);
        let newest = lost.chain(dropped).max();
        // A restore point of the same id as `after_point` may have read the metadata after the deletion.
        newest.filter(|id| *id >= last.after_point && self.request.topic_id.is_none())
    }

    /// The newest state of the topic without a defect.
    async fn find_intact(&mut self, last: Candidate) -> Result<Option<Source>, RecoveryError> {
        let id = last.id;
        let mut older = self.points.clone();
        older.retain(|entry| entry.id < last.point.key.id);
        if let Some(source) = self.intact_source(id, last.point).await? {
            return Ok(Some(source));
        }
        for entry in older {
            let found = self.read(entry).await?;
            if self.is_lost(entry) {
                continue;
            }
            let Some(found) = found.filter(|_| self.was_seen_in(id, entry)) else {
                break;
            };
            if let Some(source) = self.intact_source(id, found.point).await? {
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    async fn intact_source(
        &mut self,
        topic: TopicId,
        point: RestorePoint,
    ) -> Result<Option<Source>, RecoveryError> {
        let read = read_base(self.store, point).await;
        let Some(point) = self.unless_lost(read)? else {
            return Ok(None);
        };
        let Some(source) = Source::of(point, &self.request.topic, |id| id == topic)? else {
            return Ok(None);
        };
        let Some(defect) = source.defect(self.store).await? else {
            return Ok(Some(source));
        };
        self.warnings.push(defect.to_string());
        Ok(None)
    }

    /// Looks for the topics before `last` in a few restore points, because each deletion of any
    /// topic adds one. The oldest has every topic that outlasted the retention.
    async fn find_earlier(&mut self, last: &Candidate) -> Result<(), RecoveryError> {
        let mut between = self.points.clone();
        between.retain(|entry| entry.precedes_deletion && entry.id < last.point.key.id);
        let Some(oldest) = between.pop() else {
            return Ok(());
        };
        if self.is_in(last.id, oldest).await? {
            return Ok(());
        }
        // No other topic had the name while `last` existed, so the search skips that time. Its steps
        // double, and then halve.
        let mut creation = 0..between.len();
        let mut position = 0;
        while let Some(entry) = between.get(position).filter(|_| !creation.is_empty()) {
            if self.is_in(last.id, entry).await? {
                creation.start = position + 1;
            } else {
                creation.end = position;
            }
            let middle = creation.start.midpoint(creation.end);
            position = middle.min(creation.start.saturating_mul(2));
        }
        let mut before = between.into_iter().skip(creation.start);
        for entry in before.by_ref().take(SEARCHED_POINTS) {
            self.is_in(last.id, entry).await?;
        }
        let unread = before.find(|entry| !self.seen.contains_key(&entry.id));
        self.warnings.extend(unread.map(|unread| {
            format!(
                "the restore points up to {} were not all searched for earlier topics of this name; --point takes a topic from one of them",
                unread.id
            )
        }));
        Ok(())
    }

    fn into_warnings(mut self, last: Option<TopicId>) -> Vec<String> {
        let mut named = Vec::from_iter(last);
        for id in self.seen.into_values().rev().flatten().flatten() {
            if !named.contains(&id) {
                named.push(id);
                self.warnings.push(format!(
                    "an earlier topic had this name; undelete it with --topic-id={}",
                    base64_id(id.0)
                ));
            }
        }
        self.warnings
    }

    fn into_error(self, reason: String, last: Option<TopicId>) -> RecoveryError {
        let mut reasons = vec![reason];
        reasons.extend(self.into_warnings(last));
        RecoveryError::NotFound(reasons.join("; "))
    }
}

impl Recovery {
    pub(super) async fn clone_deleted(
        &self,
        image: &Arc<ClusterImage>,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        let topic = &request.topic;
        let mut image = image.clone();
        if image
            .unsaved_topics()
            .any(|unsaved| unsaved.name == *topic && request.admits(unsaved.id))
        {
            let saved = self.fresh_point(PointRequest::Incremental).await;
            saved.map_err(|error| {
                RecoveryError::Unavailable(format!(
                    "only the replicas have the last records of {topic}: {error}. Try again, or accept an older state with --point"
                ))
            })?;
            image = self.image();
        }
        let points = image.recovery().points().rev();
        let mut search = Search {
            store: &self.tier.store,
            image: &image,
            request,
            points: points.filter(|point| point.is_finished()).collect(),
            seen: BTreeMap::new(),
            warnings: Vec::new(),
        };
        let Some(last) = search.find_last().await? else {
            let reason = format!(
                "no restore point has a deleted topic {topic}; they are kept for {POINT_RETENTION}"
            );
            return Err(search.into_error(reason, None));
        };
        let id = last.id;
        let doubt = search.doubt_about(&last);
        if request.topic_id.is_none() {
            search.find_earlier(&last).await?;
        }
        if let Some(lost) = doubt {
            let reason = format!(
                "restore point {lost} is lost, and may have had the last deleted topic {topic}. Restore point {} has a topic of this name that may be an earlier one; undelete it with --topic-id={}",
                last.point.key.id,
                base64_id(id.0)
            );
            return Err(search.into_error(reason, Some(id)));
        }
        let Some(source) = search.find_intact(last).await? else {
            let reason =
                format!("no restore point has an intact copy of the deleted topic {topic}");
            return Err(search.into_error(reason, Some(id)));
        };
        if image.unsaved_topic(id).is_some()
            && !source.is_opted_out()
            && !source.incomplete_partitions().is_empty()
        {
            return Err(RecoveryError::Unavailable(format!(
                "no replica has supplied any records in {} yet. If a broker is down, try again when it is up. Otherwise accept the loss with --point {} --topic-id={}",
                source.incomplete_ranges(),
                source.point.key.id,
                base64_id(id.0)
            )));
        }
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 && request.topic_id.is_none() {
            search.warnings.push(format!(
                "this may not be the last topic of the name: below {STRANDLINE_VERSION} {LEVEL_4}, a topic that existed only between two restore points is unknown"
            ));
        }
        self.create_clone(&source, request, search.into_warnings(Some(id)))
            .await
    }
}
