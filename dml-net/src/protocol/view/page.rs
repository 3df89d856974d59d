//! Lists, a page at a time.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::protocol::routes::escape;

/// Which part of a list, newest first.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Paging {
    /// How many things, from 1 to 1000.
    pub limit: usize,
    /// Where to go on: [`Page::next_cursor`] of the page before.
    pub cursor: Option<String>,
    /// Those alone that have this in their name, in letters of any case.
    pub search: Option<String>,
}

impl Paging {
    /// The newest things, so many.
    pub fn newest(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    /// What is searched for, if anything: a form that is sent empty asks for nothing.
    pub(crate) fn search(&self) -> Option<&str> {
        self.search.as_deref().filter(|text| !text.is_empty())
    }
}

impl Default for Paging {
    fn default() -> Self {
        Self { limit: 50, cursor: None, search: None }
    }
}

/// As a query, from `?` on.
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
    /// The things, newest first.
    pub items: Vec<T>,
    /// Goes into `?cursor=` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}
