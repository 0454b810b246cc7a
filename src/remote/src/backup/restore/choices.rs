//! Stops a restore whose default would leave records behind, and describes each choice.

use std::collections::BTreeMap;

use strandline_metadata::{ClusterImage, decode_image};
use strandline_tiering::restore::{abandoned_tips, branch_of};
use strandline_tiering::restore_point::{
    ObjectError, PointKey, RestorePoint, list_tail_bundles, read_point, read_point_object,
};
use strandline_types::{TopicIdPartition, is_internal_topic};

use super::from_point::Chosen;
use super::{PointChoice, Restore, RestoreError};

/// Topics or partitions that a message names.
const NAMED: usize = 5;
/// Older restore points that are read in search of a usable one.
const MAX_SEARCHED: usize = 200;

struct Candidate<'a> {
    point: &'a RestorePoint,
    image: &'a ClusterImage,
}

impl Restore<'_> {
    /// `admitted` are the restore points that the options allow, oldest first.
    pub(super) async fn check_choice(
        &self,
        chosen: &mut Chosen,
        admitted: &[PointKey],
    ) -> Result<(), RestoreError> {
        if matches!(self.options.point, PointChoice::Id(_)) {
            return Ok(());
        }
        let key = chosen.point.key;
        let mut others = abandoned_tips(key, chosen.image.recovery(), admitted, &self.history);
        let newer = admitted.iter().filter(|other| other.id > key.id);
        let partial = newer.filter(|other| !other.is_complete);
        let tips: BTreeMap<_, _> = partial.map(|key| (branch_of(key.id), *key)).collect();
        others.extend(tips.into_values());
        let own = Candidate {
            point: &chosen.point,
            image: &chosen.image,
        };
        let mut choices = Vec::new();
        let mut own_losses = Vec::new();
        for other in others {
            let mut point = match read_point(&self.stores, other).await {
                Err(error) if error.is_loss() => {
                    let warning =
                        format!("{error}, so restore point {} may lack its records", key.id);
                    chosen.warnings.push(warning);
                    continue;
                }
                read => read?.1,
            };
            let image = decode_image(&point.image)?;
            point.drop_unsaved_topics(&image);
            let other = Candidate {
                image: &image,
                point: &point,
            };
            if let Some(lacking) = own.lacks(&other) {
                own_losses.push(format!("{lacking} of restore point {}", point.key.id));
                let loss = other
                    .lacks(&own)
                    .map(|lacking| format!("{lacking} of restore point {}", key.id));
                choices.push(other.describe(loss.as_slice()));
            }
        }
        if choices.is_empty() {
            return Ok(());
        }
        choices.insert(0, own.describe(&own_losses));
        let reason = "no complete restore point has all that the others have";
        if self.options.is_read_only {
            chosen
                .warnings
                .push(format!("{reason}: {}", choices.join("; or ")));
            return Ok(());
        }
        Err(RestoreError::Choices {
            reason: reason.to_owned(),
            choices,
        })
    }

    /// Makes the error for a lost bundle name the newest restore point whose bundles exist.
    pub(super) async fn lost_bundle(
        &self,
        key: PointKey,
        listed: &[PointKey],
        cause: ObjectError,
    ) -> Result<RestoreError, RestoreError> {
        let mut present = list_tail_bundles(&self.stores).await?;
        present.retain(
            |bundle| !matches!(&cause, ObjectError::Corrupt(name) if *name == bundle.object()),
        );
        let older = listed.iter().rev().filter(|other| {
            other.id < key.id && other.is_complete && !self.history.is_given_up(other.id)
        });
        for other in older.take(MAX_SEARCHED) {
            let point = match read_point_object(&self.stores, *other).await {
                Err(error) if error.is_loss() => continue,
                read => read?.1,
            };
            let mut needed = point.runs_by_bundle().into_keys();
            if needed.all(|bundle| present.binary_search(&bundle).is_ok()) {
                let seconds = key.time_ms.saturating_sub(other.time_ms) / 1000;
                return Ok(RestoreError::Choices {
                    reason: format!("restore point {} is not whole: {cause}", key.id),
                    choices: vec![
                        format!(
                            "--point {}: the newest one whose bundles exist; {seconds} s older",
                            other.id
                        ),
                        format!(
                            "--point {} --allow-partial: ends each partition before its lost records",
                            key.id
                        ),
                    ],
                });
            }
        }
        Ok(RestoreError::LostBundle(cause))
    }
}

impl Candidate<'_> {
    /// The offsets of `other` that this restore point does not have, by topic.
    fn lacks(&self, other: &Self) -> Option<String> {
        let mut topics = BTreeMap::<&str, i64>::new();
        for (id, tail) in &other.point.tails {
            let shared = self
                .point
                .tails
                .get(id)
                .map_or(0, |own| own.shared_end_offset(tail));
            let count = tail
                .end_offset
                .saturating_sub(shared.max(tail.log_start_offset));
            if let Some(topic) = other.image.topic_by_id(id.topic_id).filter(|_| count > 0) {
                let sum = topics.entry(&topic.name).or_default();
                *sum = sum.saturating_add(count);
            }
        }
        let mut topics = Vec::from_iter(topics);
        topics.sort_by_key(|(name, count)| (is_internal_topic(name), std::cmp::Reverse(*count)));
        let parts = topics
            .iter()
            .map(|(name, count)| format!("{count} offsets in {name}"));
        (!topics.is_empty()).then(|| first_of(parts))
    }

    fn describe(&self, losses: &[String]) -> String {
        let PointKey {
            id,
            time_ms,
            is_complete,
        } = self.point.key;
        let flag = if is_complete { "" } else { " --allow-partial" };
        let time = chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        let mut parts = vec![format!(
            "--point {id}{flag}: branch {}, {time}",
            branch_of(id)
        )];
        parts.extend(losses.iter().map(|loss| format!("lacks {loss}")));
        let name = |id: &TopicIdPartition| {
            let topic = self
                .image
                .topic_by_id(id.topic_id)
                .map_or("", |topic| &*topic.name);
            format!("{topic}-{}", id.partition)
        };
        parts.extend((!is_complete).then(|| {
            let unavailable = first_of(self.point.unavailable.iter().map(name));
            format!("has an earlier state of {unavailable}, so transactions may be incomplete")
        }));
        parts.join("; ")
    }
}

pub(crate) fn first_of(parts: impl ExactSizeIterator<Item = String>) -> String {
    let more = parts.len().saturating_sub(NAMED);
    let more = (more > 0).then(|| format!("and {more} more"));
    parts.take(NAMED).chain(more).collect::<Vec<_>>().join(", ")
}
