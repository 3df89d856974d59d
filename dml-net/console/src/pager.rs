//! Paging through a sequence of known length, such as the columns of a dataset.

use std::ops::Range;

use maud::{Markup, html};

use crate::{format, list::ListQuery};

/// The page that the query parameter `page` selects. A number beyond the end selects the last page.
pub(super) struct Pager<'a> {
    query: &'a ListQuery,
    /// The page's number, from 1.
    number: usize,
    size: usize,
    total: usize,
}

impl<'a> Pager<'a> {
    pub(super) fn new(query: &'a ListQuery, size: usize, total: usize) -> Self {
        let number: usize = query.get("page").and_then(|page| page.parse().ok()).unwrap_or(1);
        Self { query, number: number.clamp(1, total.div_ceil(size).max(1)), size, total }
    }

    /// Returns the positions of the items on the page.
    pub(super) fn range(&self) -> Range<usize> {
        (self.number - 1) * self.size..self.total.min(self.number * self.size)
    }

    /// Renders the links to the other pages of `path`, if there are any. `noun` is the plural for the items.
    pub(super) fn render(&self, path: &str, noun: &str) -> Markup {
        let Range { start, end } = self.range();
        let last = self.total.div_ceil(self.size);
        let link = |number: usize, label: &str| {
            html! { a.button.secondary href=(self.query.with("page", &number.to_string()).href(path)) { (label) } }
        };
        let count = |count: usize| format::count(count as u64);
        html! {
            @if last > 1 {
                div.pager {
                    span.muted { (noun) " " (count(start + 1)) "–" (count(end)) " of " (count(self.total)) }
                    @if self.number > 1 { (link(1, "First")) (link(self.number - 1, "Previous")) }
                    @if self.number < last { (link(self.number + 1, "Next")) (link(last, "Last")) }
                }
            }
        }
    }
}
