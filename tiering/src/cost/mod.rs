//! The monthly cost of each topic (`docs/COST.md`). Pure: brokers measure a [`ClusterUsage`], and [`CostReport`] prices it.

mod budget;
mod cloud;
mod error;
mod estimate;
mod format;
mod history;
mod prices;
mod relay;
mod report;
mod settings;
#[cfg(test)]
mod tests;
mod usage;

pub use budget::{Archive, CheckBudget, CheckSchedule, SCRUB_OBJECT_BYTES, SCRUB_RANGE_BYTES};
#[doc(hidden)]
pub use error::{CostQueryError, PriceError};
pub use estimate::Dollars;
#[doc(hidden)]
pub use format::FormatUsage;
pub use history::{Counter, RateHistory};
pub use prices::{ClassPrices, PriceSheet};
pub use relay::{RELAY_OBJECT_BYTES, RelayLeader, RelayUsage, TopicRelay};
pub use report::{CostReport, Saving, TopicCost};
pub use settings::{CostSettings, WhatIf};
pub use usage::{ClusterUsage, MeasuredUsage, StoredBytes, TopicUsage, Traffic};
