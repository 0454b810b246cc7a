//! Makes a long report fit on one screen. A program that reads a pipe always gets the whole report.

use std::collections::BTreeMap;
use std::io::IsTerminal;

/// The number of names that stand for a longer list.
const NAMES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// The problems, a summary and the verdict.
    Summary,
    All,
}

impl Detail {
    /// The detail without `--all`.
    pub(crate) fn of_stdout() -> Self {
        if std::io::stdout().is_terminal() {
            Self::Summary
        } else {
            Self::All
        }
    }
}

/// The items that have equal keys, the largest group first.
pub(crate) fn grouped<T>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> String,
) -> Vec<Vec<T>> {
    let mut groups: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for item in items {
        groups.entry(key(&item)).or_default().push(item);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    groups
}

/// `a, b, c and 297 more`
pub(crate) fn some_of(names: impl ExactSizeIterator<Item = String>) -> String {
    let count = names.len();
    let first = names.take(NAMES).collect::<Vec<_>>().join(", ");
    match count.saturating_sub(NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// `1 topic`, `2 topics`
pub(crate) fn counted(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}
