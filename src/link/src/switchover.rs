//! An operator's request for a promotion, which begins only if the readiness check, on fresh data of
//! the source, has no objection that the operator has not accepted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::link::{GroupMove, LinkAction, LinkCommand, Mirror, MirrorState};

use crate::readiness::{Objection, Readiness, Scope};
use crate::selection::{Selection, compile};
use crate::source::{Source, describe};
use crate::survey::{SourceGroup, SourceGroups};
use crate::sync::mirrors;
use crate::{LinkError, Links};

/// Without topics, groups or patterns, the whole link is meant.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct PromotionRequest {
    pub topics: Vec<String>,
    pub topic_pattern: Option<String>,
    pub groups: Vec<String>,
    /// For the groups that read a mirror of the link.
    pub group_pattern: Option<String>,
    /// The names or kinds of objections.
    pub accepted: Vec<String>,
    pub is_dry_run: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct PromotionPlan {
    pub topics: BTreeSet<String>,
    pub groups: BTreeSet<String>,
    /// The topics that were writable already.
    pub writable: BTreeSet<String>,
    /// If there is one, nothing was changed.
    pub objections: Vec<Objection>,
    pub accepted: Vec<Objection>,
    /// These stop nothing.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl PromotionRequest {
    fn scope(&self, image: &ClusterImage, link: &str) -> Result<Option<Scope>, LinkError> {
        let mirrors = mirrors(image, link);
        let names: BTreeSet<_> = mirrors.iter().map(|(_, topic)| &*topic.name).collect();
        if let Some(other) = self.topics.iter().find(|one| !names.contains(one.as_str())) {
            return Err(LinkError::NoMirror(other.clone(), link.into()));
        }
        let mut topics: BTreeSet<_> = self.topics.iter().cloned().collect();
        if let Some(text) = &self.topic_pattern {
            let pattern = compile(text)?;
            let mut matching = names
                .iter()
                .filter(|name| pattern.is_match(name))
                .peekable();
            if matching.peek().is_none() {
                return Err(LinkError::NoMirror(text.clone(), link.into()));
            }
            topics.extend(matching.map(|name| (*name).to_owned()));
        }
        let groups: BTreeSet<_> = self.groups.iter().cloned().collect();
        let is_part = !topics.is_empty() || !groups.is_empty() || self.group_pattern.is_some();
        Ok(is_part.then_some(Scope { topics, groups }))
    }
}

fn mirrors_read<'a>(
    image: &'a ClusterImage,
    link: &str,
    group: &'a SourceGroup,
) -> Vec<(&'a str, &'a Mirror)> {
    let mirror_of = |topic| Some((topic, &**image.links().mirror(image.topic(topic)?.id)?));
    let mirrors = group.topics().into_iter().filter_map(mirror_of);
    mirrors.filter(|(_, mirror)| mirror.link == link).collect()
}

/// A misspelt group would be reported as moved, while the real one goes on at the source. A group
/// that reads a mirror which is not being copied would never get its offsets.
fn check_groups(
    image: &ClusterImage,
    link: &str,
    scope: &Scope,
    groups: &SourceGroups,
) -> Result<(), LinkError> {
    for name in &scope.groups {
        let group = groups.get(name);
        let mirrors = group.map_or(Vec::new(), |group| mirrors_read(image, link, group));
        if mirrors.is_empty() && group.is_none_or(|group| group.offsets.is_ok()) {
            return Err(LinkError::Invalid(format!(
                "link {link} copies no offset of group {name}: the group has none in a mirror, or does not match the link's pattern"
            )));
        }
        for (topic, mirror) in mirrors {
            let is_paused = mirror.state == MirrorState::Paused && !scope.topics.contains(topic);
            if is_paused || mirror.failure().is_some() {
                return Err(LinkError::Invalid(format!(
                    "group {name} reads {topic}, which is paused or has failed; resume or repair it first"
                )));
            }
        }
    }
    Ok(())
}

impl Links {
    /// The promotion goes on after this has returned.
    #[doc(hidden)]
    pub async fn promote(
        &self,
        name: &str,
        request: &PromotionRequest,
    ) -> Result<PromotionPlan, LinkError> {
        let link = self.link(name)?;
        let mut scope = request.scope(&self.image(), name)?;
        let group_pattern = request.group_pattern.as_deref().map(compile).transpose()?;
        let selection = Selection::of(&link)?;
        let source = Source::open(&self.node, &link).await;
        let source = source.map_err(LinkError::Invalid)?;
        let metadata = source.metadata(None).await.map_err(LinkError::Source)?;
        let (groups, hidden, report) = tokio::join!(
            source.groups(&selection),
            source.hidden(),
            self.fresh_report(name)
        );
        let hidden = hidden.map_err(|error| LinkError::Source(describe(error)))?;
        if let Some(error) = groups.as_ref().err().filter(|_| group_pattern.is_some()) {
            let reason = format!("the groups cannot be listed: {}", describe(error));
            return Err(LinkError::Source(reason));
        }
        let (image, link) = (self.image(), self.link(name)?);
        if let Some((scope, groups)) = scope.as_mut().zip(groups.as_ref().ok()) {
            if let Some(pattern) = group_pattern {
                let reads_link = |group| !mirrors_read(&image, name, group).is_empty();
                let matching = groups
                    .iter()
                    .filter(|(id, group)| pattern.is_match(id) && reads_link(group));
                let mut matching: Vec<_> = matching.map(|(id, _)| id.clone()).collect();
                if matching.is_empty() {
                    return Err(LinkError::Invalid(format!(
                        "no group that reads a mirror of link {name} matches the pattern"
                    )));
                }
                // The source keeps the offsets of a moved group, which must not replace newer ones.
                matching.retain(|id| link.move_of(id) != Some(GroupMove::Promoted));
                scope.groups.extend(matching);
                if scope.groups.is_empty() && scope.topics.is_empty() {
                    return Err(LinkError::Invalid(
                        "every group that matches the pattern has moved already; --group copies the offsets of one again".into(),
                    ));
                }
            }
            check_groups(&image, name, scope, groups)?;
        }
        let readiness = Readiness {
            image: &image,
            link: &link,
            selection: &selection,
            metadata: &metadata,
            rejected: &BTreeMap::new(),
            states: &report.groups,
            is_cut_over: true,
        };
        let mut found = readiness.objections(&groups, hidden, scope.as_ref());
        // Release 0.1.3 never has a fresh report, and knows no state that is an objection.
        if self.has_level_5() {
            // A pass that is old, or has failed, objects to the whole link.
            let doubt = report.objections.iter().find(|one| one.name == "unchecked");
            match (doubt, &groups) {
                (Some(doubt), _) if found.contains(doubt) => {}
                (Some(doubt), _) => found.push(Objection::unchecked(&format!(
                    "the offsets of the groups were not compared: {}",
                    doubt.message
                ))),
                (None, Ok(groups)) => {
                    let is_listed =
                        |name: &str| !report.omits(name) || readiness.status(name).is_some();
                    let listed = groups.iter().filter(|(name, _)| is_listed(name));
                    found.extend(readiness.uncompared(listed, scope.as_ref()));
                }
                (None, Err(_)) => {}
            }
        }
        let listed = groups.iter().flatten();
        let warnings = readiness.warning_of_readers(listed, scope.as_ref());
        let (accepted, objections): (Vec<_>, Vec<_>) = found
            .into_iter()
            .partition(|one| one.is_among(&request.accepted));

        let failed = accepted.iter().filter(|one| one.kind() == "failed");
        let failed: BTreeSet<_> = failed.filter_map(Objection::subject).collect();
        let is_whole = scope.is_none() && failed.is_empty();
        let Scope { mut topics, groups } = scope.unwrap_or_else(|| {
            let all = mirrors(&image, name).into_iter();
            Scope {
                topics: all.map(|(_, topic)| topic.name.to_string()).collect(),
                groups: BTreeSet::new(),
            }
        });
        topics.retain(|topic| !failed.contains(topic.as_str()));
        // Level 4 has the first two forms.
        let command = if is_whole {
            LinkCommand::Act(LinkAction::Promote, name.into(), None)
        } else if topics.len() == 1 && groups.is_empty() {
            LinkCommand::Act(LinkAction::Promote, name.into(), topics.first().cloned())
        } else {
            LinkCommand::PromoteTogether(name.into(), topics.clone(), groups.clone())
        };
        self.check_level(&command)?;
        if objections.is_empty() && !request.is_dry_run {
            self.commit(command).await?;
        }
        let writable = mirrors(&image, name)
            .into_iter()
            .filter(|(mirror, _)| !mirror.is_read_only());
        let writable = writable.map(|(_, topic)| topic.name.to_string());
        Ok(PromotionPlan {
            writable: writable.filter(|topic| topics.contains(topic)).collect(),
            topics,
            groups,
            objections,
            accepted,
            warnings: warnings.into_iter().collect(),
        })
    }
}
