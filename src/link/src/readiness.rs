//! The one check of whether a link may be promoted. The check starts from the topics and groups
//! of the source, so it also finds what was never copied. Pure.
//!
//! An objection needs a decision. Obstacles that pass by waiting, such as lag, are in `promotion.rs`.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use strandline_client::ClientError;
use strandline_metadata::ClusterImage;
use strandline_metadata::link::{GroupMove, Link, Mirror};

use crate::commits::{HAS_MEMBERS, LATE, LOST, RESET};
use crate::durability::replicas_of;
use crate::groups::{NOT_COPIED, RETURNED};
use crate::report::shortened_line;
use crate::selection::Selection;
use crate::source::{NO_COORDINATOR, SourceMetadata, describe};
use crate::status::GroupStatus;
use crate::survey::{Hidden, SourceGroup, SourceGroups};
use crate::sync::mirrors;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Encode, Decode)]
#[doc(hidden)]
pub struct Objection {
    /// A kind, and after a colon the topic or the group, if it concerns only one.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub message: String,
}

/// The topics and groups that are to switch.
#[derive(Default)]
pub(crate) struct Scope {
    pub topics: BTreeSet<String>,
    pub groups: BTreeSet<String>,
}

pub(crate) struct Readiness<'a> {
    pub image: &'a ClusterImage,
    pub link: &'a Link,
    pub selection: &'a Selection,
    pub metadata: &'a SourceMetadata,
    /// By topic, the reason why an attempt to add its mirror has failed.
    pub rejected: &'a BTreeMap<String, String>,
    /// From the first broker's last pass, in the order of their names.
    pub states: &'a [GroupStatus],
    /// Before that, groups are expected to be active at the source.
    pub is_cut_over: bool,
}

impl Objection {
    fn new(kind: &str, subject: &str, message: String) -> Self {
        Self {
            name: format!("{kind}:{subject}"),
            message: shortened_line(message),
        }
    }

    fn of_link(name: &str, message: &str) -> Self {
        Self {
            name: name.into(),
            message: shortened_line(message.into()),
        }
    }

    pub(crate) fn unchecked(message: &str) -> Self {
        Self::of_link("unchecked", message)
    }

    pub fn kind(&self) -> &str {
        self.name.split(':').next().unwrap_or_default()
    }

    pub fn subject(&self) -> Option<&str> {
        Some(self.name.split_once(':')?.1)
    }

    /// Whether the subject is a topic whose records are not copied.
    pub fn concerns_records(&self) -> bool {
        ["failed", "missing"].contains(&self.kind())
    }

    /// Whether the subject is a group.
    pub fn concerns_group(&self) -> bool {
        ["partial", "stale", "ahead", "active", "unchecked"].contains(&self.kind())
    }

    /// Whether the next check may not find it, although nobody decides anything.
    pub fn may_pass(&self) -> bool {
        ["active", "unchecked"].contains(&self.kind())
    }

    /// An operator accepts one objection by its name, or all of a kind. A promotion never ends
    /// without the offsets of all groups, so it is useless to accept that they are unchecked.
    pub fn is_among(&self, accepted: &[String]) -> bool {
        self.kind() != "unchecked"
            && accepted
                .iter()
                .any(|one| *one == self.name || one == self.kind())
    }
}

/// The topics of the source that a group reads, and whose offsets this link does not copy. Another
/// link may leave the group out, and is not part of this link's promotion.
pub(crate) fn topics_outside<'a>(
    image: &ClusterImage,
    link: &str,
    metadata: &SourceMetadata,
    group: &'a SourceGroup,
) -> Option<String> {
    let is_mirror = |name: &str| image.topic(name).and_then(|t| image.links().mirror(t.id));
    let mut outside: BTreeSet<&'a str> = group.topics();
    outside.retain(|name| {
        metadata.topics.contains_key(*name)
            && is_mirror(name).is_none_or(|mirror| mirror.link != link)
    });
    let first = outside.first()?;
    Some(match outside.len() - 1 {
        0 => (*first).to_owned(),
        more => format!("{first} and {more} more topic(s)"),
    })
}

impl Readiness<'_> {
    /// The objections to a promotion of `scope`, or of the whole link.
    pub fn objections(
        &self,
        groups: &Result<SourceGroups, ClientError>,
        hidden: Hidden,
        scope: Option<&Scope>,
    ) -> Vec<Objection> {
        let mut objections = self.of_topics();
        if let Some(scope) = scope {
            objections.retain(|one| {
                one.subject()
                    .is_some_and(|topic| scope.topics.contains(topic))
            });
        }
        let mirrors = mirrors(self.image, &self.link.name);
        let is_over = !mirrors.is_empty() && mirrors.iter().all(|(one, _)| !one.is_read_only());
        if is_over && scope.is_none_or(|scope| scope.groups.is_empty()) {
            return objections;
        }
        match groups {
            Ok(groups) => {
                let of_group = |(name, group)| self.of_group(name, group, scope);
                let groups = groups.iter().map(|(name, group)| (name.as_str(), group));
                objections.extend(groups.flat_map(of_group));
            }
            Err(problem) => {
                let message = format!("the groups cannot be listed: {}", describe(problem));
                objections.push(Objection::unchecked(&message));
            }
        }
        if self.metadata.lacks_coordinator() {
            objections.push(Objection::unchecked(NO_COORDINATOR));
        }
        objections.extend(of_hidden(hidden, scope));
        objections
    }

    /// The groups of the promotion whose offsets the last pass has not compared with this cluster's.
    pub fn uncompared<'g>(
        &self,
        groups: impl Iterator<Item = (&'g String, &'g SourceGroup)>,
        scope: Option<&Scope>,
    ) -> Vec<Objection> {
        let mut objections = Vec::new();
        for (name, group) in groups {
            let is_named = scope.is_some_and(|scope| scope.groups.contains(name));
            let matters = |topic: &str| {
                self.switches(topic, scope)
                    || is_named
                        && self
                            .mirror(topic)
                            .is_some_and(|one| one.is_read_only() || !one.end_offsets.is_empty())
            };
            let mut offsets = group.offsets.iter().flatten();
            let state = self.status(name).map_or(NOT_COPIED, |one| &one.state);
            if state.starts_with(NOT_COPIED)
                && state != HAS_MEMBERS
                && offsets.any(|(partition, ..)| matters(&partition.topic))
            {
                let message = format!("the offsets of group {name} were not compared ({state})");
                objections.push(Objection::new("unchecked", name, message));
            }
        }
        objections
    }

    /// Names the groups that have read further in this cluster, and that no promotion has named.
    /// Consumers may move without one, so this is no objection. A trial run looks the same.
    pub fn warning_of_readers<'g>(
        &self,
        groups: impl Iterator<Item = (&'g String, &'g SourceGroup)>,
        scope: Option<&Scope>,
    ) -> Option<String> {
        let readers = groups.filter(|(name, group)| {
            self.status(name).is_some_and(|one| one.is_ahead)
                && scope.is_none_or(|scope| !scope.groups.contains(*name))
                && group
                    .topics()
                    .iter()
                    .any(|topic| self.switches(topic, scope))
        });
        let names: Vec<_> = readers.map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| {
            shortened_line(format!(
                "{} group(s) have read further in this cluster, and keep those offsets; reset each one whose consumers have not moved yet, or they will skip records: {}",
                names.len(),
                names.join(", ")
            ))
        })
    }

    fn switches(&self, topic: &str, scope: Option<&Scope>) -> bool {
        self.mirror(topic).is_some_and(Mirror::is_read_only)
            && scope.is_none_or(|scope| scope.topics.contains(topic))
    }

    /// Of all matching topics of the source, and of all mirrors.
    pub fn of_topics(&self) -> Vec<Objection> {
        let mut objections = Vec::new();
        for name in self.metadata.topics.keys() {
            let is_expected =
                self.selection.matches_topic(name) && !self.link.promoted.contains(name);
            if is_expected && self.mirror(name).is_none() {
                let message = format!("{name} matches, but is not copied: {}", self.lack(name));
                objections.push(Objection::new("missing", name, message));
            }
        }
        let mut mirrors = mirrors(self.image, &self.link.name);
        mirrors.retain(|(mirror, _)| mirror.is_read_only());
        mirrors.sort_by_key(|(_, topic)| &topic.name);
        for (mirror, topic) in mirrors {
            let name = &*topic.name;
            let source = self.metadata.topic(name).ok();
            if let Some(reason) = mirror.failure().or_else(|| source?.replaces(mirror)) {
                let message = format!("{name} has failed: {reason}");
                objections.push(Objection::new("failed", name, message));
            }
            let (theirs, own) = (source.map_or(0, |one| one.replicas), replicas_of(topic));
            if self.link.replication_factor == -1 && own < theirs {
                let message = format!(
                    "{name} has {own} replica(s) in this cluster, and {theirs} at the source"
                );
                objections.push(Objection::new("replication", name, message));
            }
        }
        objections
    }

    fn mirror(&self, topic: &str) -> Option<&Mirror> {
        let mirror = self.image.links().mirror(self.image.topic(topic)?.id)?;
        (mirror.link == self.link.name).then_some(mirror)
    }

    /// The reason why a matching topic has no mirror.
    fn lack(&self, name: &str) -> &str {
        if !self.selection.takes_topic(name) {
            "its name begins with two underscores; `link alter --topics` includes such names"
        } else if self.image.topic(name).is_some() {
            "a topic with this name exists in this cluster"
        } else if !self.link.adds_topics {
            "the link is paused or promoted"
        } else {
            self.rejected.get(name).map_or("it is new", String::as_str)
        }
    }

    fn of_group(&self, name: &str, group: &SourceGroup, scope: Option<&Scope>) -> Vec<Objection> {
        if let Err(error) = group.offsets.as_ref().map_err(describe) {
            let message = format!(
                "the offsets of group {name} cannot be read ({error}); allow Describe on it, or leave it out with `link alter --exclude-groups`"
            );
            return vec![Objection::new("unchecked", name, message)];
        }
        let is_named = scope.is_some_and(|scope| scope.groups.contains(name));
        let switches = |topic: &&str| self.switches(topic, scope);
        let switching = group.topics().into_iter().find(switches);
        let has_moved = self.link.move_of(name) == Some(GroupMove::Promoted);
        let mut objections = Vec::new();
        if is_named && self.status(name).is_some_and(|one| one.is_ahead) {
            let message = format!(
                "group {name} has read further in this cluster, so consumers that come from the source would skip records; reset its offsets in this cluster, unless it has moved already"
            );
            objections.push(Objection::new("ahead", name, message));
        }
        if is_named || switching.is_some() {
            objections.extend(self.of_state(name, is_named));
        }
        if let Some(outside) = topics_outside(self.image, &self.link.name, self.metadata, group)
            && (is_named || switching.is_some() && !has_moved)
        {
            let message =
                format!("group {name} also reads {outside}, which this link does not copy");
            objections.push(Objection::new("partial", name, message));
        }
        if let Some(topic) = switching.filter(|_| self.is_cut_over && !is_named)
            && (group.listed.may_have_members || self.status(name).is_some_and(|one| one.is_active))
        {
            let message = format!(
                "group {name} still reads {topic} at the source, and would get no more records; move it first, or add it with --group"
            );
            objections.push(Objection::new("active", name, message));
        }
        objections
    }

    pub fn status(&self, group: &str) -> Option<&GroupStatus> {
        let found = self
            .states
            .binary_search_by(|one| one.group.as_str().cmp(group));
        self.states.get(found.ok()?)
    }

    /// A group with lower offsets in this cluster than at the source would repeat records.
    fn of_state(&self, name: &str, is_named: bool) -> Option<Objection> {
        let state = &*self.status(name)?.state;
        let remedy = match state {
            // The promotion of the group copies these.
            LATE | RETURNED if is_named => return None,
            LATE | RETURNED => "add it with --group to copy the source's offsets",
            LOST | RESET if is_named => "its promotion would take the source's offsets",
            LOST | RESET => {
                "set its offsets in this cluster, or add it with --group to copy the source's"
            }
            _ => return None,
        };
        let message = format!("group {name} may repeat records ({state}); {remedy}");
        Some(Objection::new("stale", name, message))
    }
}

fn of_hidden(hidden: Hidden, scope: Option<&Scope>) -> impl Iterator<Item = Objection> {
    let all = [
        (
            hidden.topics && scope.is_none_or(|scope| !scope.groups.is_empty()),
            "hidden-topics",
            "the link's user may not describe all topics, so some that match, or that a group reads, may be missing",
        ),
        (
            hidden.groups,
            "hidden-groups",
            "the link's user may not describe all groups, so their offsets may be missing",
        ),
    ];
    let found = all.into_iter().filter(|(applies, ..)| *applies);
    found.map(|(_, name, message)| Objection::of_link(name, message))
}
