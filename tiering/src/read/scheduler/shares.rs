//! Divides the read-ahead memory: equally among the tenants, and equally among the readers of each.

use std::collections::BTreeMap;

use super::TenantId;

#[derive(Clone, Copy, Debug, Default)]
struct Tenant {
    readers: u64,
    held_bytes: u64,
}

/// The tenants at one moment.
#[derive(Debug)]
pub(super) struct Shares {
    budget_bytes: u64,
    readers: u64,
    tenants: BTreeMap<TenantId, Tenant>,
}

impl Shares {
    /// `readers` has the tenant and the memory of each reader that holds or wants some.
    pub fn new(budget_bytes: u64, readers: impl Iterator<Item = (TenantId, u64)>) -> Self {
        let mut tenants = BTreeMap::<_, Tenant>::new();
        for (id, held_bytes) in readers {
            let tenant = tenants.entry(id).or_default();
            tenant.readers += 1;
            tenant.held_bytes += held_bytes;
        }
        Self {
            budget_bytes,
            readers: tenants.values().map(|tenant| tenant.readers).sum(),
            tenants,
        }
    }

    pub fn readers(&self) -> u64 {
        self.readers
    }

    /// The share of each reader of this tenant. Small tenants seldom use their shares, so no reader
    /// gets less than it would without tenants; [`Self::is_crowding`] makes such readers yield.
    pub fn reader_bytes(&self, id: TenantId) -> u64 {
        let own = self.tenants.get(&id).map_or(1, |tenant| tenant.readers);
        self.part_bytes(self.readers.min(own * self.tenants.len() as u64))
    }

    /// Whether several readers have used up their tenant's share.
    pub fn is_crowding(&self, id: TenantId) -> bool {
        self.tenants.get(&id).is_some_and(|tenant| {
            tenant.readers > 1 && tenant.held_bytes > self.part_bytes(self.tenants.len() as u64)
        })
    }

    /// The memory that crowding tenants leave free, so that another tenant begins without a wait.
    pub fn reserve_bytes(&self) -> u64 {
        self.budget_bytes / 8
    }

    /// The tenant with the most memory, and its bytes.
    pub fn largest(&self) -> Option<(TenantId, u64)> {
        let all = self.tenants.iter().map(|(id, one)| (*id, one.held_bytes));
        all.max_by_key(|(_, bytes)| *bytes)
    }

    /// One of so many parts of the memory. A third of a part stays free for a new reader.
    fn part_bytes(&self, parts: u64) -> u64 {
        self.budget_bytes
            .checked_div(3 * parts.max(1) + 1)
            .map_or(0, |third| third * 3)
    }
}
