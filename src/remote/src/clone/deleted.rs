//! Finds a deleted topic in the restore points, and the earlier topics of its name.

use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_metadata::recovery::{POINT_RETENTION, PointEntry, PointRequest};
use strandline_tiering::restore_point::PointKey;
use strandline_tiering::store::RemoteStore;
use strandline_types::{TopicId, base64_id};

use super::cloning::{CloneReport, CloneRequest};
use super::source::Source;
use crate::{Recovery, RecoveryError};

/// The restore points before the source that are read for earlier topics of the name, besides the oldest.
const SEARCHED_POINTS: usize = 4;

struct Search<'a> {
    store: &'a RemoteStore,
    image: &'a ClusterImage,
    request: &'a CloneRequest,
    /// The deleted topics of the name, the newest first.
    namesakes: Vec<TopicId>,
    warnings: Vec<String>,
}

enum Lookup {
    Found(Box<Source>),
    Absent,
    Lost,
}

impl Search<'_> {
    fn is_deleted(&self, id: TopicId) -> bool {
        self.image.topic_by_id(id).is_none() && self.request.admits(id)
    }

    async fn read(&mut self, point: &PointEntry) -> Result<Lookup, RecoveryError> {
        let (key, name) = (PointKey::of(point), &self.request.topic);
        match Source::read(self.store, key, name, |id| self.is_deleted(id)).await {
            Ok(source) => Ok(source.map_or(Lookup::Absent, |one| Lookup::Found(one.into()))),
            Err(RecoveryError::Object(error)) if error.is_loss() => {
                self.warnings.push(error.to_string());
                Ok(Lookup::Lost)
            }
            Err(error) => Err(error),
        }
    }

    async fn namesakes_at(&mut self, point: &PointEntry) -> Result<Vec<TopicId>, RecoveryError> {
        Ok(match self.read(point).await? {
            Lookup::Found(source) => source.namesakes(),
            Lookup::Absent | Lookup::Lost => Vec::new(),
        })
    }

    fn note(&mut self, namesakes: Vec<TopicId>) {
        for id in namesakes {
            if self.is_deleted(id) && !self.namesakes.contains(&id) {
                self.namesakes.push(id);
            }
        }
    }

    /// Takes from `points`, the newest first, until one has the last deleted topic without a defect.
    async fn find_last(
        &mut self,
        points: &mut std::vec::IntoIter<&PointEntry>,
    ) -> Result<Option<Source>, RecoveryError> {
        let mut is_needed = false;
        for point in points {
            if !std::mem::take(&mut is_needed) && !point.precedes_deletion {
                continue;
            }
            let source = match self.read(point).await? {
                Lookup::Found(source) => *source,
                other => {
                    is_needed = matches!(other, Lookup::Lost);
                    continue;
                }
            };
            self.note(source.namesakes());
            // An earlier topic of the name never stands in for the last one.
            if self.namesakes.first() != Some(&source.topic.id) {
                continue;
            }
            let Some(defect) = source.defect(self.store).await? else {
                return Ok(Some(source));
            };
            self.warnings.push(defect.to_string());
            is_needed = true;
        }
        Ok(None)
    }

    /// Looks for the topics before `last` in a few of the `older` restore points, because each
    /// deletion of any topic adds one. The oldest has every topic that outlasted the retention.
    async fn find_earlier(
        &mut self,
        last: TopicId,
        older: &[&PointEntry],
    ) -> Result<(), RecoveryError> {
        let Some((oldest, between)) = older.split_last() else {
            return Ok(());
        };
        let first = self.namesakes_at(oldest).await?;
        // Otherwise no other topic has had the name since.
        if !first.contains(&last) {
            for point in between.iter().take(SEARCHED_POINTS) {
                let namesakes = self.namesakes_at(point).await?;
                self.note(namesakes);
            }
            self.warnings.extend(between.get(SEARCHED_POINTS).map(|unread| {
                format!(
                    "the restore points up to {} were not all searched for earlier topics of this name; --point takes a topic from one of them",
                    unread.id
                )
            }));
        }
        self.note(first);
        Ok(())
    }

    fn into_warnings(mut self) -> Vec<String> {
        let earlier = self.namesakes.iter().skip(1).map(|id| {
            let id = base64_id(id.0);
            format!("an earlier topic had this name; undelete it with --topic-id={id}")
        });
        self.warnings.extend(earlier);
        self.warnings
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
        let mut search = Search {
            store: &self.tier.store,
            image: &image,
            request,
            namesakes: Vec::new(),
            warnings: Vec::new(),
        };
        let mut finished: Vec<_> = image.recovery().points().rev().collect();
        finished.retain(|point| point.is_finished());
        let mut points = finished.into_iter();
        let Some(source) = search.find_last(&mut points).await? else {
            let mut reasons = search.into_warnings();
            reasons.insert(0, format!("no restore point has a deleted topic {topic}; they are kept for {POINT_RETENTION}"));
            return Err(RecoveryError::NotFound(reasons.join("; ")));
        };
        let id = source.topic.id;
        if image.unsaved_topic(id).is_some() && !source.incomplete_partitions().is_empty() {
            return Err(RecoveryError::Unavailable(format!(
                "no replica has supplied any records in {} yet. Try again when the brokers are up, or accept the loss with --point {} --topic-id={}",
                source.incomplete_ranges(),
                source.point.key.id,
                base64_id(id.0)
            )));
        }
        if request.topic_id.is_none() {
            let older: Vec<_> = points.filter(|point| point.precedes_deletion).collect();
            search.find_earlier(id, &older).await?;
        }
        self.create_clone(&source, request, search.into_warnings())
            .await
    }
}
