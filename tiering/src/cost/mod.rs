//! The monthly cost of each topic (`docs/COST.md`). Pure: brokers measure a [`ClusterUsage`], and [`CostReport`] prices it.

mod estimate;
mod prices;
mod report;
mod settings;
#[cfg(test)]
mod tests;
mod usage;

pub use estimate::Dollars;
pub use prices::{ClassPrices, PriceSheet};
pub use report::{CostReport, Saving, TopicCost};
pub use settings::{CostSettings, WhatIf};
pub use usage::{ClusterUsage, StoredBytes, TopicUsage, Traffic};
