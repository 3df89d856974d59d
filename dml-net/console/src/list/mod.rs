//! The list component: a table that can be searched, filtered, sorted and paged, with actions on selected rows.
//!
//! The API lists resources in one order only. To sort or filter across pages, a [`List`] reads the whole collection and
//! reduces each item to a [`Row`]. Otherwise it reads only as far as the page that it shows.

mod filter;
mod namesakes;
mod query;
mod render;
mod row;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use serde::de::DeserializeOwned;

pub(super) use self::{query::ListQuery, row::Row};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::view::{Annotated, Collection, Page};

use crate::names;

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
    /// Without a collection: the path of the page that compares selected rows.
    comparison: Option<&'static str>,
    rows: Vec<Row>,
    /// Set if the collection has items after `rows`.
    has_more: bool,
    /// Set if the API has applied the search, which also covers a resource's earlier names.
    is_searched: bool,
    /// Set if the rows were read without a quorum.
    pub(super) is_stale: bool,
    /// Set if some items may be on unreachable nodes.
    is_incomplete: bool,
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
            comparison: None,
            rows,
            has_more: false,
            is_searched: false,
            is_stale: false,
            is_incomplete: false,
        }
    }

    /// Lets the user select rows, and compare them on the page at `path`.
    pub(super) fn compared_at(self, path: &'static str) -> Self {
        Self { comparison: Some(path), ..self }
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
        let is_incomplete = Arc::new(AtomicBool::new(false));
        let flag = is_incomplete.clone();
        let client = &client.clone().on_notes(move |_| flag.store(true, Relaxed));
        let read_page = |limit: usize, cursor: Option<String>, stale: bool| async move {
            let limit = limit.to_string();
            let mut parameters: Vec<_> =
                forwarded.iter().filter_map(|name| Some((*name, query.get(name)?))).collect();
            parameters.push(("limit", &limit));
            parameters.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
            // Only the ledger's leader knows the state of tasks.
            parameters.extend((stale && collection != Collection::Tasks).then_some(("stale", "true")));
            client.annotated_page::<T>(collection, &parameters).await
        };
        let annotated_row = |item: &Annotated<T>| {
            to_row(item).annotations(&item.annotations.description, &item.annotations.tags)
        };
        let list = list.read(read_page, annotated_row).await?;
        Ok(Self { is_incomplete: is_incomplete.load(Relaxed), ..list })
    }

    /// Adds as many rows as the query needs. `read_page` gets a limit, a cursor, and `true` if it may read stale data.
    pub(super) async fn read<T, F: Future<Output = Result<Page<T>, ClientError>>>(
        mut self,
        read_page: impl Fn(usize, Option<String>, bool) -> F,
        mut to_row: impl FnMut(&T) -> Row,
    ) -> Result<Self, ClientError> {
        let query = self.query;
        let needs_all = query.sort().is_some()
            || !query.filters().is_empty()
            || (query.get("search").is_some() && !self.is_searched);
        let needed = if needs_all { MAX_ROWS } else { query.page_range().end.min(MAX_ROWS) };
        let mut cursor = None;
        loop {
            let limit = (needed - self.rows.len()).min(MAX_PAGE_SIZE);
            let was_stale = self.is_stale;
            let (page, is_stale) =
                names::read_or_stale(|stale| read_page(limit, cursor.clone(), stale || was_stale)).await?;
            self.is_stale |= is_stale;
            self.rows.extend(page.items.iter().map(&mut to_row));
            cursor = page.next_cursor;
            self.has_more = cursor.is_some();
            if !self.has_more || self.rows.len() >= needed {
                return Ok(self);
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
        _ => ("resources", &[]),
    }
}
