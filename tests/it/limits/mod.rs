//! Memory budgets and quotas.

pub(crate) mod answer_limits;
pub(crate) mod memory_limits;
pub(crate) mod quotas;
