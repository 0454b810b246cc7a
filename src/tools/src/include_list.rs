//! The topics that an option names by a regular expression.

use std::collections::BTreeMap;

use fancy_regex::Regex;
use strandline_client::{ClientError, Cluster};

/// Matches whole names. As in Kafka, commas separate alternatives, and spaces and outer quotes do not count.
#[derive(Clone)]
pub struct IncludeList(Regex);

impl IncludeList {
    /// The error is Kafka's text.
    pub fn new(given: &str) -> Result<Self, String> {
        let alternatives = given
            .trim()
            .trim_matches(['"', '\''])
            .replace(' ', "")
            .replace(',', "|");
        let whole = Regex::new(&format!("^(?:{alternatives})$"));
        whole
            .map(Self)
            .map_err(|_| format!("{alternatives} is an invalid regex."))
    }

    pub fn includes(&self, name: &str) -> bool {
        self.0.is_match(name).unwrap_or_else(|error| {
            crate::command::warn(&format!("topic {name} is left out: {error}"));
            false
        })
    }
}

/// The topics of a consumer.
pub enum Subscription {
    Topic(String),
    Pattern {
        list: IncludeList,
        excludes_internal: bool,
    },
}

impl Subscription {
    /// `--topic`, or else `--include`.
    pub fn new(
        topic: Option<&str>,
        include: Option<&str>,
        excludes_internal: bool,
    ) -> Result<Self, String> {
        Ok(match topic {
            Some(topic) => Self::Topic(topic.to_owned()),
            None => Self::Pattern {
                list: IncludeList::new(include.unwrap_or_default())?,
                excludes_internal,
            },
        })
    }

    /// Each with its number of partitions.
    pub async fn topics(&self, cluster: &Cluster) -> Result<BTreeMap<String, usize>, ClientError> {
        let mut topics = match self {
            Self::Topic(name) => {
                cluster
                    .metadata_creating(std::slice::from_ref(name))
                    .await?
                    .topics
            }
            Self::Pattern { .. } => {
                // A topic that is deleted must not come back because the pattern has matched it.
                cluster.forbid_topic_creation();
                cluster.metadata(None).await?.topics
            }
        };
        if let Self::Pattern {
            list,
            excludes_internal,
        } = self
        {
            topics.retain(|topic| {
                !(topic.is_internal && *excludes_internal)
                    && topic.name.as_ref().is_some_and(|name| list.includes(name))
            });
        }
        let named = topics
            .into_iter()
            .filter_map(|topic| Some((topic.name?.to_string(), topic.partitions.len())));
        Ok(named.collect())
    }
}
