//! Decides which topics and groups of the source a link takes. Pure.

use regex::Regex;
use strandline_coordinator::pattern;
use strandline_metadata::METADATA_TOPIC;
use strandline_metadata::link::{Exclusions, Link};
use strandline_types::is_internal_topic;

use crate::LinkError;

const MAX_PATTERN_BYTES: usize = 8 << 10;

/// Beside the internal topics of this cluster: the state of Kafka's quorum and tiered storage, and
/// the topics with which MSK probes its brokers.
const SOURCE_INTERNAL_TOPICS: [&str; 4] = [
    METADATA_TOPIC,
    "__remote_log_metadata",
    "__amazon_msk_canary",
    "__amazon_msk_canary_state",
];

pub(crate) struct Selection {
    topics: Names,
    groups: Names,
    /// The texts from which the patterns were compiled.
    texts: (String, String, Exclusions),
}

struct Names {
    included: Regex,
    excluded: Option<Regex>,
}

pub(crate) fn compile(text: &str) -> Result<Regex, LinkError> {
    if text.len() > MAX_PATTERN_BYTES {
        return Err(LinkError::Invalid(format!(
            "a pattern has at most {MAX_PATTERN_BYTES} bytes"
        )));
    }
    // The name of a group may have a line feed.
    pattern::compile(text)
        .and_then(|_| pattern::compile(&format!("(?s){text}")))
        .map_err(|error| {
            let reason = pattern::reason(&error);
            LinkError::Invalid(format!("{text} is no regular expression: {reason}"))
        })
}

fn texts_of(link: &Link) -> (String, String, Exclusions) {
    let exclusions = link.exclusions.clone().unwrap_or_default();
    (link.topics.clone(), link.groups.clone(), exclusions)
}

impl Names {
    fn new(included: &str, excluded: &str) -> Result<Self, LinkError> {
        let excluded = Some(excluded).filter(|text| !text.is_empty());
        Ok(Self {
            included: compile(included)?,
            excluded: excluded.map(compile).transpose()?,
        })
    }

    fn has(&self, name: &str) -> bool {
        self.included.is_match(name) && !self.excluded.as_ref().is_some_and(|e| e.is_match(name))
    }
}

impl Selection {
    pub fn of(link: &Link) -> Result<Self, LinkError> {
        let texts = texts_of(link);
        Ok(Self {
            topics: Names::new(&link.topics, &texts.2.topics)?,
            groups: Names::new(&link.groups, &texts.2.groups)?,
            texts,
        })
    }

    pub fn is_of(&self, link: &Link) -> bool {
        self.texts == texts_of(link)
    }

    /// Whether an operator would expect a copy of the topic.
    pub fn matches_topic(&self, name: &str) -> bool {
        !is_internal_topic(name) && !SOURCE_INTERNAL_TOPICS.contains(&name) && self.topics.has(name)
    }

    /// A link of level 4 keeps leaving out all names that begin with two underscores.
    pub fn takes_topic(&self, name: &str) -> bool {
        self.matches_topic(name) && (self.texts.2.only_internal_topics || !name.starts_with("__"))
    }

    pub fn takes_group(&self, name: &str) -> bool {
        self.groups.has(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_link_takes_other_names_with_two_underscores() {
        let mut link = Link::default();
        link.topics = ".*".into();
        let names = ["a", "b1", "__debezium-heartbeat.x", "__consumer_offsets"];
        let taken = |link: &Link| names.map(|name| Selection::of(link).unwrap().takes_topic(name));
        assert_eq!(taken(&link), [true, true, false, false]);
        link.exclusions = Some(Exclusions {
            topics: "b.*".into(),
            groups: String::new(),
            only_internal_topics: true,
        });
        assert_eq!(taken(&link), [true, false, true, false]);
        link.groups = ".*".into();
        assert!(Selection::of(&link).unwrap().takes_group("two\nlines"));
    }
}
