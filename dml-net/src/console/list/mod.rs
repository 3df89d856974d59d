//! The list component: a table that can be searched, filtered, sorted and paged, with actions on selected rows.
//!
//! The API lists resources in one order only. To sort or filter across pages, a [`List`] reads the whole collection and
//! reduces each item to a [`Row`]. Otherwise it reads only as far as the page that it shows.

mod filter;
mod query;
mod render;
mod row;

use serde::de::DeserializeOwned;

pub(super) use self::{query::ListQuery, row::Row};
use super::names;
use crate::{
    client::{Client, ClientError},
    protocol::view::{Annotated, Collection},
};

/// Maximum number of items that are read for one page.
const MAX_ROWS: usize = 20_000;

/// Maximum number of items in one response of the API.
const MAX_PAGE_SIZE: usize = 1000;

/// The rows of a list, before they are filtered, sorted and paged.
pub(super) struct List<'a> {
    query: &'a ListQuery,
    /// The path of the list's page. A preview has none.
    path: String,
    /// The plural noun for the items.
    noun: &'static str,
    /// The collection to which actions on selected rows apply.
    collection: Option<Collection>,
    rows: Vec<Row>,
    /// Set if the collection has items after `rows`.
    has_more: bool,
    /// Set if the API has applied the search, which also covers a resource's earlier names.
    is_searched: bool,
    /// Set if the rows were read without a quorum.
    pub(super) is_stale: bool,
}

impl<'a> List<'a> {
    /// Creates a list without actions.
    pub(super) fn from_rows(query: &'a ListQuery, path: &str, noun: &'static str, rows: Vec<Row>) -> Self {
        let path = path.into();
        Self {
            query,
            path,
            noun,
            collection: None,
            rows,
            has_more: false,
            is_searched: false,
            is_stale: false,
        }
    }

    /// Reads as much of a collection as `query` needs.
    pub(super) async fn records<T: DeserializeOwned>(
        client: &Client,
        query: &'a ListQuery,
        collection: Collection,
        mut to_row: impl FnMut(&T) -> Row,
    ) -> Result<Self, ClientError> {
        let (noun, forwarded) = describe(collection);
        let mut list = Self::from_rows(query, &collection.to_string(), noun, Vec::new());
        list.collection = Some(collection);
        list.is_searched = forwarded.contains(&"search");
        let needs_all = query.sort().is_some()
            || !query.filters().is_empty()
            || (query.get("search").is_some() && !list.is_searched);
        let needed = if needs_all { MAX_ROWS } else { query.page_range().end.min(MAX_ROWS) };
        let forwarded: Vec<_> = forwarded.iter().filter_map(|name| Some((*name, query.get(name)?))).collect();

        let mut cursor: Option<String> = None;
        loop {
            let limit = (needed - list.rows.len()).min(MAX_PAGE_SIZE).to_string();
            let read = |stale: bool| {
                let mut parameters = forwarded.clone();
                parameters.push(("limit", &limit));
                parameters.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
                parameters.extend(stale.then_some(("stale", "true")));
                async move { client.annotated_page::<T>(collection, &parameters).await }
            };
            // Only the ledger's leader knows the state of tasks.
            let (page, is_stale) = match collection == Collection::Tasks {
                true => (read(false).await?, false),
                false => names::read_or_stale(read).await?,
            };
            list.is_stale |= is_stale;
            for Annotated { view, annotations } in page.items {
                list.rows.push(to_row(&view).annotations(&annotations.description, &annotations.tags));
            }
            cursor = page.next_cursor;
            list.has_more = cursor.is_some();
            if !list.has_more || list.rows.len() >= needed {
                return Ok(list);
            }
        }
    }
}

/// Returns the noun for a collection's items, and the query parameters that its route evaluates.
fn describe(collection: Collection) -> (&'static str, &'static [&'static str]) {
    match collection {
        Collection::Datasets => ("datasets", &["search"]),
        Collection::Trainings => ("trainings", &["search"]),
        Collection::Studies => ("studies", &["search"]),
        Collection::Models => ("models", &["search"]),
        Collection::Predictions => ("predictions", &["search"]),
        Collection::Files => ("files", &["prefix", "all_owners", "deleted"]),
        Collection::Registry => ("registered models", &["prefix", "all_owners"]),
        Collection::Deployments => ("deployments", &["prefix", "all_owners"]),
        Collection::Tasks => ("tasks", &["deployment"]),
        Collection::Workflows => ("workflows", &["prefix", "all_owners"]),
    }
}
