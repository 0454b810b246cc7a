//! The settings that choose the format of a topic's remote segments. Both keys need level 5.

use std::collections::BTreeMap;

use strandline_types::{RemoteFormat, TopicId};

use crate::{ClusterImage, ConfigResource, TopicImage};

#[doc(hidden)]
pub const FORMAT_KEY: &str = "strandline.remote.format";
#[doc(hidden)]
pub const TABLE_JSON_KEY: &str = "strandline.table.json";

fn is_set(overrides: &BTreeMap<String, String>, key: &str, wanted: &str) -> bool {
    let value = overrides.get(key);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case(wanted))
}

#[doc(hidden)]
pub fn remote_format(overrides: &BTreeMap<String, String>) -> RemoteFormat {
    if !is_set(overrides, FORMAT_KEY, "parquet") {
        RemoteFormat::Segment
    } else if is_set(overrides, TABLE_JSON_KEY, "true") {
        RemoteFormat::ParquetWithJson
    } else {
        RemoteFormat::Parquet
    }
}

/// The reason why a key that this change switches on would have no effect. A key that was on before
/// does not stand in the way of a change that switches off what it needs.
pub(super) fn reason_without_table(
    overrides: &BTreeMap<String, String>,
    before: Option<&BTreeMap<String, String>>,
    is_tiered: bool,
) -> Option<String> {
    let is_new = |key, value| {
        is_set(overrides, key, value) && !before.is_some_and(|before| is_set(before, key, value))
    };
    if is_new(FORMAT_KEY, "parquet") && !is_tiered {
        Some(format!(
            "{FORMAT_KEY}=parquet applies to remote segments, so it needs remote.storage.enable=true."
        ))
    } else if is_new(TABLE_JSON_KEY, "true") && !remote_format(overrides).is_parquet() {
        Some(format!("{TABLE_JSON_KEY}=true needs {FORMAT_KEY}=parquet."))
    } else {
        None
    }
}

impl ClusterImage {
    /// The format that the remote segments of a topic are to have.
    #[doc(hidden)]
    pub fn remote_format(&self, topic: TopicId) -> RemoteFormat {
        let topic = self.topic_by_id(topic);
        topic.map_or_default(|topic| remote_format(self.topic_configs(&topic.name)))
    }

    /// Whether a topic is an Iceberg table too.
    #[doc(hidden)]
    pub fn has_table(&self, topic: TopicId) -> bool {
        self.remote_format(topic).is_parquet() && self.is_tiered(topic)
    }

    #[doc(hidden)]
    pub fn table_topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.configs
            .iter()
            .filter_map(|(resource, overrides)| match resource {
                ConfigResource::Topic(name) if remote_format(overrides).is_parquet() => {
                    self.topic(name).map(|topic| &**topic)
                }
                _ => None,
            })
            .filter(|topic| self.is_tiered(topic.id))
    }
}
