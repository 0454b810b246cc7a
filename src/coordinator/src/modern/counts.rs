//! A multiset, for indexes that follow the records of a group.

use std::borrow::Borrow;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Add,
    Remove,
}

impl Change {
    pub fn apply(self, total: &mut usize, amount: usize) {
        *total = match self {
            Self::Add => *total + amount,
            Self::Remove => total.saturating_sub(amount),
        };
    }
}

/// A multiset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counts<K>(BTreeMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    pub fn count(&mut self, key: &K, change: Change) {
        match (self.0.get_mut(key), change) {
            (Some(1), Change::Remove) => drop(self.0.remove(key)),
            (Some(count), _) => change.apply(count, 1),
            (None, Change::Add) => drop(self.0.insert(key.clone(), 1)),
            (None, Change::Remove) => {}
        }
    }

    pub fn of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains_key(key)
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.0.keys()
    }
}
