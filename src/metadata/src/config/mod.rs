//! Every configuration key: its type, default and limits ([`def`]), where its value comes from ([`layers`]), and the
//! typed view of a topic's ([`topic`]).

mod contradictions;
pub mod dead_letters;
mod def;
mod document;
mod documentation;
pub mod keys;
mod layers;
mod listener_key;
mod offset_reset;
mod protection;
pub mod quantity;
mod ranges;
mod relay;
mod remote_format;
mod storage_class;
mod topic;
mod without_effect;

pub use contradictions::{Contradiction, contradictions};
pub use def::{
    ConfigDef, ConfigType, DynamicMode, MAX_VALUE_BYTES, broker_def, broker_defs,
    client_metrics_def, client_metrics_defs, group_def, group_defs, nearest_broker_key, topic_def,
    topic_defs,
};
pub use document::document;
pub use documentation::documentation;

pub use layers::{
    BrokerConfig, ConfigEntry, ConfigSource, ConfigSynonym, describe_resource, describe_topic,
    topic_value,
};
pub use listener_key::{broker_or_listener_def, without_listener};
pub use offset_reset::{OffsetReset, parse_duration};
pub use protection::reason_without_protection;
pub use relay::{RELAY_KEY, is_relayed};
#[doc(hidden)]
pub use remote_format::{FORMAT_KEY, TABLE_JSON_KEY, remote_format};
pub use storage_class::{
    STORAGE_CLASS_KEY, parse_storage_class, storage_class, storage_classes, upload_store_setting,
    upload_store_url,
};
pub use topic::{
    CleanupPolicy, TIER_BY_DEFAULT, TIER_KEY, ThrottledReplicas, TopicConfig,
    validate_topic_configs,
};
pub use without_effect::{reason_without_dynamic_effect, reason_without_effect};
