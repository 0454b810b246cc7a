//! The report of a resource that clients share, for the metrics and for `cluster status`.

mod holding;

pub(crate) use holding::largest_named;
pub use holding::{Holding, largest_user};

/// A smaller user did not fill the pool, so its name would blame the wrong application.
fn stands_out(amount: usize, total: usize) -> bool {
    amount > total / 3
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolUnit {
    Bytes,
    /// Connections, sessions or turns.
    Slots,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolUsage {
    pub name: &'static str,
    /// The setting that raises the limit, if there is one.
    pub setting: Option<&'static str>,
    pub unit: PoolUnit,
    pub used: usize,
    pub limit: usize,
    /// Requests that wait for the pool now.
    pub waiting: usize,
    /// Clients have to wait or are rejected, and not just for a moment.
    pub is_full: bool,
    /// `used` at the last rejection, if the pool knows it. A listener can be full far below `limit`.
    pub used_when_full: Option<usize>,
    /// The client that has the most, and its amount, with the slots that it waits for. The name is
    /// text from outside.
    pub largest_user: Option<(String, usize)>,
}

impl PoolUsage {
    pub fn new(name: &'static str, unit: PoolUnit, used: usize, limit: usize) -> Self {
        Self {
            name,
            setting: None,
            unit,
            used,
            limit,
            waiting: 0,
            is_full: false,
            used_when_full: None,
            largest_user: None,
        }
    }

    /// A pool counts as full for a while after a rejection, when its cause may have left.
    pub fn has_drained(&self) -> bool {
        let level = self.used_when_full.map(|used| used - used / 4);
        self.waiting == 0 && self.used < level.unwrap_or(self.limit / 4)
    }

    /// The name of the largest user, if that user stands out.
    pub fn dominant_user(&self) -> Option<&str> {
        let total = match self.unit {
            PoolUnit::Bytes => self.used,
            PoolUnit::Slots => self.used + self.waiting,
        };
        let (name, amount) = self.largest_user.as_ref()?;
        (stands_out(*amount, total) && !self.has_drained()).then_some(name.as_str())
    }

    #[must_use]
    pub fn set_by(mut self, setting: &'static str) -> Self {
        self.setting = Some(setting);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_named_only_while_the_pool_is_about_as_full_as_at_the_rejection() {
        for (used, rejected_at, limit, is_named) in
            [(500, 500, 10_000, true), (200, 600, 600, false)]
        {
            let usage = PoolUsage {
                used_when_full: Some(rejected_at),
                largest_user: Some(("shop".into(), used)),
                ..PoolUsage::new("connections", PoolUnit::Slots, used, limit)
            };
            assert_eq!(usage.dominant_user().is_some(), is_named);
        }
    }
}
