//! The state of a list, which is all in its URL.

use std::{convert::Infallible, ops::Range};

use axum::{extract::FromRequestParts, http::request::Parts};
use dml_net_protocol::routes::escape;
use maud::{Markup, html};

use super::{MAX_PAGE_SIZE, filter::Filter};
use crate::extract::LenientQuery;

const DEFAULT_PAGE_SIZE: usize = 50;

/// Maximum number of filters. Further ones are ignored.
pub(super) const MAX_FILTERS: usize = 16;

/// The parameters that make up a filter.
const FILTER_FIELDS: [&str; 3] = ["column", "op", "value"];

/// The query parameters of a list:
///
/// - `search`: a part of the name.
/// - `column`, `op` and `value`, once for each filter.
/// - `sort` and `order`: a column, and `asc` or `desc`.
/// - `show`, once for each column to show instead of the default ones.
/// - `page`, from 1, and `limit`.
///
/// Links and forms preserve any others.
#[derive(Clone, Default)]
pub(crate) struct ListQuery {
    parameters: Vec<(String, String)>,
    filters: Vec<Filter>,
}

impl<S: Send + Sync> FromRequestParts<S> for ListQuery {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Infallible> {
        let LenientQuery(parameters) = LenientQuery::from_request_parts(parts, state).await?;
        Ok(Self::new(parameters))
    }
}

impl ListQuery {
    pub(crate) fn new(mut parameters: Vec<(String, String)>) -> Self {
        let [columns, operators, operands] = FILTER_FIELDS.map(|field| values(&parameters, field));
        let fields = columns.zip(operators).zip(operands);
        let filters =
            fields.filter_map(|((column, operator), operand)| Filter::new(column, operator, operand));
        let filters = filters.take(MAX_FILTERS).collect();
        // A form also submits its empty fields.
        parameters.retain(|(name, value)| !value.is_empty() && !FILTER_FIELDS.contains(&name.as_str()));
        Self { parameters, filters }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn filters(&self) -> &[Filter] {
        &self.filters
    }

    /// Returns the column to sort by, and `true` for descending order.
    pub(super) fn sort(&self) -> Option<(&str, bool)> {
        Some((self.get("sort")?, self.get("order") == Some("desc")))
    }

    pub(super) fn chosen_columns(&self) -> Vec<&str> {
        values(&self.parameters, "show").collect()
    }

    pub(super) fn page(&self) -> usize {
        self.number("page").unwrap_or(1)
    }

    pub(super) fn page_size(&self) -> usize {
        self.number("limit").unwrap_or(DEFAULT_PAGE_SIZE).min(MAX_PAGE_SIZE)
    }

    /// Returns the positions of the rows on the current page.
    pub(super) fn page_range(&self) -> Range<usize> {
        let end = self.page().saturating_mul(self.page_size());
        end - self.page_size()..end
    }

    fn number(&self, name: &str) -> Option<usize> {
        self.get(name)?.parse().ok().filter(|number| *number > 0)
    }

    /// Returns the query for the first page, without these parameters.
    pub(crate) fn without(&self, names: &[&str]) -> Self {
        let mut query = self.clone();
        query.parameters.retain(|(name, _)| name != "page" && !names.contains(&name.as_str()));
        query
    }

    /// Returns the query with one parameter replaced. It is for the first page, unless that parameter is `page`.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut query = self.without(&[name]);
        query.parameters.insert(0, (name.into(), value.into()));
        query
    }

    pub(super) fn without_filter(&self, index: usize) -> Self {
        let mut query = self.without(&[]);
        query.filters.remove(index);
        query
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let parameters = self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        parameters
            .chain(self.filters.iter().flat_map(|filter| FILTER_FIELDS.into_iter().zip(filter.fields())))
    }

    /// Returns the query string, without the leading `?`.
    pub(super) fn encode(&self) -> String {
        let pairs = self.pairs().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Returns the URL of the list at `path` with this query.
    pub(crate) fn href(&self, path: &str) -> String {
        match self.encode() {
            query if query.is_empty() => path.into(),
            query => format!("{path}?{query}"),
        }
    }

    /// Renders the query as the hidden fields of a form.
    pub(super) fn hidden_fields(&self) -> Markup {
        html! { @for (name, value) in self.pairs() { input type="hidden" name=(name) value=(value); } }
    }
}

fn values<'a>(parameters: &'a [(String, String)], name: &'static str) -> impl Iterator<Item = &'a str> {
    parameters.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
}
