//! Promotions. The topics and groups of a link that are being promoted switch in one commit, or not at all.

use std::collections::{BTreeMap, BTreeSet};

use strandline_types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};

use super::{
    Decided, LIMITS, check_not_failed, check_placed, in_state, link_record, name_of, next_epoch,
    no_mirror, record,
};
use crate::link::{GroupMove, Link, Mirror, MirrorState};
use crate::{ClusterImage, ClusterRecord, ConfigResource, MetadataRecord, RecordExtension};

type EndOffsets = BTreeMap<TopicId, Vec<Offset>>;

fn promoting(image: &ClusterImage, id: TopicId) -> Option<&Mirror> {
    let mirror = image.links.mirror(id)?;
    (mirror.state == MirrorState::Promoting).then_some(mirror)
}

pub(super) fn begin(
    image: &ClusterImage,
    link: &Link,
    topics: &BTreeSet<String>,
    groups: &BTreeSet<String>,
) -> Decided {
    check_placed(image)?;
    let mut records = Vec::new();
    for name in topics {
        let mirror = image.topic(name).and_then(|t| image.links.mirror(t.id));
        let mirror = mirror.filter(|mirror| mirror.link == link.name);
        let mirror = mirror.ok_or_else(|| no_mirror(name, &link.name))?;
        check_not_failed(image, mirror)?;
        if mirror.is_read_only() {
            records.push(in_state(mirror, MirrorState::Promoting, None));
        }
    }
    let mut link = link.clone();
    for group in groups {
        let state = match link.move_of(group) {
            Some(GroupMove::Promoted | GroupMove::PromotingAgain) => GroupMove::PromotingAgain,
            _ => GroupMove::Promoting,
        };
        link.set_move(group, Some(state));
    }
    records.push(link_record(link));
    Ok(records)
}

/// Also cancels the promotion of the groups of these mirrors' link.
pub(super) fn cancel(
    image: &ClusterImage,
    ids: impl IntoIterator<Item = TopicId>,
    reason: &str,
) -> Vec<ClusterRecord> {
    let reason = format!("the last promotion was cancelled: {reason}");
    let mirrors = ids.into_iter().filter_map(|id| promoting(image, id));
    let mirrors: Vec<_> = mirrors.collect();
    let link = mirrors.first().and_then(|m| image.links.link(&m.link));
    let link = link.and_then(|link| {
        let mut link = Link::clone(link);
        link.cancel_moves().then(|| link_record(link))
    });
    let active = |mirror| in_state(mirror, MirrorState::Active, Some(reason.clone()));
    mirrors.into_iter().map(active).chain(link).collect()
}

/// Topics that are promoted together must not be promoted in part.
pub(super) fn cancel_with_failed(image: &ClusterImage, failed: &Mirror) -> Vec<ClusterRecord> {
    let others = image.links.mirrors_of(&failed.link).map(|m| m.topic_id);
    let others = others.filter(|_| failed.state == MirrorState::Promoting);
    let reason = format!("{} has failed", name_of(image, failed));
    cancel(image, others, &reason)
}

/// Changes nothing unless the first broker has checked exactly the topics and groups that are being promoted.
pub(super) fn finish(
    image: &ClusterImage,
    ends: &EndOffsets,
    groups: Option<(&Link, &BTreeSet<String>)>,
) -> Vec<ClusterRecord> {
    let of_mirrors = || {
        let mirror = image.links.mirror(*ends.keys().next()?)?;
        image.links.link(&mirror.link).map(|link| &**link)
    };
    let Some(link) = groups.map(|(link, _)| link).or_else(of_mirrors) else {
        return Vec::new();
    };
    let is_ready = |(id, offsets): (&TopicId, &Vec<Offset>)| {
        promoting(image, *id).is_some()
            && image.topic_by_id(*id).map(|t| t.partitions.len()) == Some(offsets.len())
    };
    let checked = groups.into_iter().flat_map(|(_, groups)| groups);
    let pending = link.moves().filter(|(_, state)| state.is_promoting());
    let mut mirrors = image.links.mirrors_of(&link.name);
    let has_more =
        mirrors.any(|m| m.state == MirrorState::Promoting && !ends.contains_key(&m.topic_id));
    if has_more
        || !ends.iter().all(is_ready)
        || !pending.map(|(group, _)| group).eq(checked.clone())
    {
        return Vec::new();
    }
    let mut link = link.clone();
    checked.for_each(|group| link.set_move(group, Some(GroupMove::Promoted)));
    make_writable(image, link, ends)
}

/// A new leader epoch makes each leader check the transactions that the source has left open.
pub(super) fn make_writable(
    image: &ClusterImage,
    mut link: Link,
    ends: &EndOffsets,
) -> Vec<ClusterRecord> {
    let mut records = Vec::new();
    for (id, end_offsets) in ends {
        let Some((mirror, topic)) = image.links.mirror(*id).zip(image.topic_by_id(*id)) else {
            continue;
        };
        link.promoted.insert(topic.name.to_string());
        let limits = LIMITS
            .into_iter()
            .filter(|key| !mirror.overridden.contains(*key));
        records.extend(limits.map(|key| {
            ClusterRecord::Base(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.to_string()),
                key: key.into(),
                value: Some(
                    mirror
                        .source_settings
                        .get(key)
                        .map_or("-1", String::as_str)
                        .into(),
                ),
            })
        }));
        records.push(record(Mirror {
            state: MirrorState::Promoted,
            reason: None,
            end_offsets: end_offsets.clone(),
            ..Mirror::clone(mirror)
        }));
        for (number, state) in &topic.partitions {
            let id = TopicIdPartition {
                topic_id: *id,
                partition: *number,
            };
            let epoch = LeaderEpoch(state.leader_epoch.0 + 1);
            let truncations = image.links.with_writable_epoch(id, epoch);
            let truncations = truncations.map(RecordExtension::Truncations);
            records.extend(truncations.map(ClusterRecord::Extension));
            records.push(next_epoch(id, state));
        }
    }
    let has_more = image
        .links
        .mirrors_of(&link.name)
        .any(|mirror| mirror.is_read_only() && !ends.contains_key(&mirror.topic_id));
    link.adds_topics &= has_more || ends.is_empty();
    records.push(link_record(link));
    records
}
