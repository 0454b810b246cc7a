//! Long lists are sent a page at a time.

use serde::Serialize;

const PAGE_ROWS: usize = 50;

#[derive(Serialize)]
pub(super) struct Paging {
    /// From 0.
    page: usize,
    pages: usize,
    total: usize,
}

/// A page behind the last one gives the last one.
pub(super) fn page_of<T>(rows: Vec<T>, page: usize) -> (Vec<T>, Paging) {
    let total = rows.len();
    let pages = total.div_ceil(PAGE_ROWS);
    let page = page.min(pages.saturating_sub(1));
    let rows = rows.into_iter().skip(page * PAGE_ROWS).take(PAGE_ROWS);
    (rows.collect(), Paging { page, pages, total })
}

/// A case-insensitive test for a part of a name.
pub(super) fn name_filter(part: &str) -> impl Fn(&str) -> bool {
    let part = part.trim().to_lowercase();
    move |name| part.is_empty() || name.to_lowercase().contains(&part)
}
