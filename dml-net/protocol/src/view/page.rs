//! Pagination of lists.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::routes::escape;

/// Pagination and filter parameters for a list, which is ordered newest first.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Paging {
    /// The maximum number of items, from 1 to 1000.
    pub limit: usize,
    /// The [`Page::next_cursor`] of the previous page.
    pub cursor: Option<String>,
    /// A case-insensitive substring that names must contain.
    pub search: Option<String>,
}

impl Paging {
    /// Selects the `limit` most recent items.
    pub fn newest(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Returns the search string. An empty string, as sent by an empty form, counts as none.
    #[doc(hidden)]
    pub fn search(&self) -> Option<&str> {
        self.search.as_deref().filter(|text| !text.is_empty())
    }
}

impl Default for Paging {
    fn default() -> Self {
        Self { limit: 50, cursor: None, search: None }
    }
}

/// Formats the parameters as a query string, including the leading `?`.
impl fmt::Display for Paging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "?limit={}", self.limit)?;
        let cursor = self.cursor.as_deref().map(|cursor| ("cursor", cursor));
        for (name, text) in cursor.into_iter().chain(self.search().map(|text| ("search", text))) {
            write!(f, "&{name}={}", escape(text))?;
        }
        Ok(())
    }
}

/// A page of a list.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    /// The items, newest first.
    pub items: Vec<T>,
    /// The value of `?cursor=` for the next page. Absent on the last page.
    pub next_cursor: Option<String>,
}
