//! Names and wrappers that only remain because a release has exported them (ADR 72).

use crate::config::BrokerConfig;
use crate::{ClusterImage, MetadataRecord};

impl BrokerConfig {
    #[deprecated = "gives 0 for an unknown key; use `number_of`"]
    pub fn number(&self, key: &str) -> i64 {
        self.parse_number(key)
    }

    #[deprecated = "gives `false` for an unknown key; use `is_on`"]
    pub fn boolean(&self, key: &str) -> bool {
        self.parse_boolean(key)
    }
}

impl ClusterImage {
    #[deprecated = "omits the records from level 4 on; use `all_records`"]
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.base_records(self.segment_records())
    }
}
