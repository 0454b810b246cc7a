//! Decides when the mirrors and groups that are being promoted switch, all in one commit. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use strandline_metadata::TopicImage;
use strandline_metadata::link::{Link, LinkCommand, Mirror};
use strandline_types::TopicPartition;

use crate::status::Progress;
use crate::sync::{SourceEnds, missing_partition, partitions_of};

/// The source's end offsets must stand still for this time.
const QUIET: Duration = Duration::from_secs(5);
/// The first end offsets of a longer read may be out of date.
const LONGEST_READ: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Promotion {
    /// The source's end offsets, and since when all of them are known.
    seen: SourceEnds,
    since: Option<Instant>,
    groups: BTreeSet<String>,
}

impl Promotion {
    /// The error is an obstacle that may pass. A write at the source cancels the promotion, which
    /// would otherwise happen in some later pause of its producers. `read` is the time in which `ends` were read.
    pub fn decide(
        &mut self,
        link: &Link,
        mirrors: &[(&Mirror, &TopicImage)],
        ends: &SourceEnds,
        progress: &Progress,
        group_obstacle: Option<String>,
        read: Range<Instant>,
    ) -> Result<Option<LinkCommand>, String> {
        let before = std::mem::take(self);
        let mut end_offsets = BTreeMap::<_, Vec<_>>::new();
        let mut obstacle = None;
        let groups = link.moves().filter(|(_, state)| state.is_promoting());
        self.groups = groups.map(|(group, _)| group.clone()).collect();
        let mut is_known = self.groups.is_subset(&before.groups);
        for (_, topic) in mirrors {
            if let Some(next) = missing_partition(topic, ends) {
                obstacle = Some(format!("the mirror lacks {next}"));
            }
            for name in partitions_of(topic) {
                let end = *ends
                    .get(&name)
                    .ok_or_else(|| format!("the source does not tell the end of {name}"))?;
                if before
                    .seen
                    .get(&name)
                    .is_some_and(|earlier| *earlier != end)
                {
                    let ids = mirrors.iter().map(|(mirror, _)| mirror.topic_id).collect();
                    let reason = format!(
                        "producers still write to {name} at the source, or a transaction has ended there"
                    );
                    *self = Self::default();
                    return Ok(Some(LinkCommand::CancelPromotion(ids, reason)));
                }
                is_known &= before.seen.contains_key(&name);
                obstacle = obstacle.or_else(|| lagging(&name, end, progress));
                end_offsets.entry(topic.id).or_default().push(end);
                self.seen.insert(name, end);
            }
        }
        let since = *self
            .since
            .insert(before.since.filter(|_| is_known).unwrap_or(read.end));
        match obstacle.or(group_obstacle) {
            _ if mirrors.is_empty() && self.groups.is_empty() => Ok(None),
            Some(obstacle) => Err(obstacle),
            None if read.end.duration_since(read.start) > LONGEST_READ => {
                Err("the source is slow to tell its end offsets".into())
            }
            None if read.start.saturating_duration_since(since) < QUIET => Err(format!(
                "the source must get no {} for {} s",
                if mirrors.is_empty() {
                    "commits"
                } else {
                    "records"
                },
                QUIET.as_secs()
            )),
            None if self.groups.is_empty() => Ok(Some(LinkCommand::FinishPromotion(end_offsets))),
            None => Ok(Some(LinkCommand::FinishTogether(
                link.name.clone(),
                end_offsets,
                self.groups.clone(),
            ))),
        }
    }
}

fn lagging(name: &TopicPartition, source_end: i64, progress: &Progress) -> Option<String> {
    match progress.get(name) {
        None => Some(format!("the mirror {name} has no leader")),
        Some(at) if at.high_watermark != source_end => Some(format!(
            "the mirror {name} ends at offset {}, and its source at {source_end}",
            at.high_watermark
        )),
        Some(at) if at.last_stable_offset < source_end => Some(format!(
            "{name} has an open transaction from offset {}",
            at.last_stable_offset
        )),
        // Equal ends do not prove equal records before the last batch is compared.
        Some(at) if at.caught_up_ms == 0 || at.problem.is_some() => {
            Some(format!("{name} is not yet compared with the source"))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::{ClusterImage, MetadataRecord};
    use strandline_types::TopicId;

    use super::*;

    #[test]
    fn the_time_of_a_slow_read_is_no_quiet_time() {
        let id = TopicId(uuid::Uuid::nil());
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::Topic {
            name: "t".into(),
            id,
        });
        let mirrors = [(
            &Mirror::new(id, &Link::default(), id),
            &**image.topic("t").unwrap(),
        )];
        let (mut promotion, began) = (Promotion::default(), Instant::now());
        let is_promoted = [(0, 4), (8, 8), (9, 15), (15, 15)].map(|(start, end)| {
            let read = began + Duration::from_secs(start)..began + Duration::from_secs(end);
            promotion
                .decide(
                    &Link::default(),
                    &mirrors,
                    &SourceEnds::new(),
                    &Progress::new(),
                    None,
                    read,
                )
                .is_ok()
        });
        assert_eq!(is_promoted, [false, false, false, true]);
    }
}
