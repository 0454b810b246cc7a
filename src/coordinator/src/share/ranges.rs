//! A map from offsets to values, stored as runs of equal values.

use std::collections::BTreeMap;
use std::ops::Range;

use strandline_types::Offset;

/// Each run by its first offset, with its end. Runs do not overlap, and equal neighbours are one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ranges<T>(BTreeMap<Offset, (Offset, T)>);

impl<T> Default for Ranges<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone + PartialEq> Ranges<T> {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Range<Offset>, &T)> {
        self.0
            .iter()
            .map(|(first, (end, value))| (*first..*end, value))
    }

    /// The end of the last run.
    pub fn end(&self) -> Option<Offset> {
        self.0.values().next_back().map(|(end, _)| *end)
    }

    /// The value at `offset`, and the end of its run. Offsets without a value are runs too.
    pub fn run_at(&self, offset: Offset) -> (Offset, Option<&T>) {
        match self.0.range(..=offset).next_back() {
            Some((_, (end, value))) if offset < *end => (*end, Some(value)),
            _ => (
                self.0
                    .range(offset..)
                    .next()
                    .map_or(Offset::MAX, |(first, _)| *first),
                None,
            ),
        }
    }

    /// The runs within `range`, cut to it.
    pub fn runs(&self, range: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, Option<&T>)> {
        let mut at = range.start;
        std::iter::from_fn(move || {
            let (end, value) = (at < range.end).then(|| self.run_at(at))?;
            let run = at..end.min(range.end);
            at = run.end;
            Some((run, value))
        })
    }

    /// Replaces each run within `range` for which `change` has a value. Returns those runs.
    pub fn update(
        &mut self,
        range: Range<Offset>,
        change: impl Fn(Option<&T>) -> Option<T>,
    ) -> Vec<Range<Offset>> {
        let changes = self
            .runs(range)
            .filter_map(|(run, value)| Some((run, change(value)?)));
        let changes: Vec<_> = changes.collect();
        let changed = changes.into_iter().map(|(run, value)| {
            self.set(run.clone(), value);
            run
        });
        changed.collect()
    }

    pub fn set(&mut self, mut range: Range<Offset>, value: T) {
        if range.is_empty() {
            return;
        }
        self.cut_at(range.start);
        self.cut_at(range.end);
        while let Some((&first, _)) = self
            .0
            .range(range.start..)
            .next()
            .filter(|(first, _)| **first < range.end)
        {
            self.0.remove(&first);
        }
        if let Some((first, (end, before))) = self.0.range(..range.start).next_back()
            && *end == range.start
            && *before == value
        {
            range.start = *first;
        }
        if let Some(&(end, _)) = self.0.get(&range.end).filter(|(_, after)| *after == value) {
            self.0.remove(&range.end);
            range.end = end;
        }
        self.0.insert(range.start, (range.end, value));
    }

    pub fn remove_below(&mut self, offset: Offset) {
        self.cut_at(offset);
        while let Some(first) = self.0.first_entry().filter(|entry| *entry.key() < offset) {
            first.remove();
        }
    }

    fn cut_at(&mut self, offset: Offset) {
        if let Some((_, (end, value))) = self.0.range_mut(..offset).next_back()
            && offset < *end
        {
            let behind = (std::mem::replace(end, offset), value.clone());
            self.0.insert(offset, behind);
        }
    }
}
