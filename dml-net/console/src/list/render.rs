//! Renders a list: its controls, the current page of its table, and the links to the other pages.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{
    List, ListQuery, MAX_ROWS,
    filter::Operator,
    namesakes::Namesakes,
    query::MAX_FILTERS,
    row::{Cell, NAME, Row, Value},
};
use crate::{bulk, format, names};

/// Maximum number of optional columns to choose from.
const MAX_COLUMNS: usize = 200;

/// Maximum number of rows that are read again every second for live updates.
const MAX_LIVE_ROWS: usize = 500;

const PAGE_SIZES: [usize; 4] = [25, 50, 200, 1000];

struct Column<'a> {
    /// The first cell in the column.
    first: &'a Cell,
    is_shown: bool,
}

impl Column<'_> {
    fn name(&self) -> &str {
        &self.first.column
    }

    fn is_number(&self) -> bool {
        matches!(self.first.value, Value::Number(_))
    }
}

impl List<'_> {
    /// Renders the list. `hint` follows the statement that there are no items yet.
    pub(crate) fn render(&self, hint: Markup) -> Markup {
        let columns = self.columns();
        let matches = self.matches();
        let range = self.query.page_range();
        let page = &matches[range.start.min(matches.len())..range.end.min(matches.len())];
        let is_narrowed = !self.query.filters().is_empty()
            || ["search", "prefix"].iter().any(|name| self.query.get(name).is_some());
        let is_empty = self.rows.is_empty() && !is_narrowed;
        html! {
            // The controls arrive with the first row. After that, updates must not reset them.
            div #list-controls data-live[is_empty] { @if !is_empty { (self.controls(&columns)) } }
            div #list data-live[self.is_live()] {
                (names::stale_notice(self.is_stale))
                @if self.is_incomplete {
                    p.notice role="alert" { "This list may lack " (self.noun) " that are only on unreachable db nodes." }
                }
                @for problem in self.query.filters().iter().filter_map(|filter| filter.problem(&self.rows)) {
                    p.notice role="alert" { (problem) }
                }
                @if self.is_truncated() {
                    p.notice { "Only the first " (format::count(MAX_ROWS as u64)) " " (self.noun) " are sorted, filtered and shown." }
                }
                @if is_empty {
                    p.empty { "No " (self.noun) " yet. " (hint) }
                } @else if matches.is_empty() {
                    p.empty { "No " (self.noun) " match. " a href=(self.path) { "Show all" } }
                } @else {
                    @match (self.collection, self.comparison) {
                        (Some(collection), _) => (bulk::form(collection, self.noun, &self.query.encode(), self.table(&columns, page))),
                        (None, Some(path)) => (bulk::comparison_form(path, self.table(&columns, page))),
                        (None, None) => (self.table(&columns, page)),
                    }
                    (self.pager(matches.len(), page.len()))
                }
            }
        }
    }

    /// Renders only a table of rows, for another page's summary of a list.
    pub(crate) fn preview(rows: Vec<Row>) -> Markup {
        let query = ListQuery::default();
        let list = List::from_rows(&query, "", "", rows);
        list.table(&list.columns(), &list.matches())
    }

    /// Returns `true` if the list is small enough to update by itself.
    pub(crate) fn is_live(&self) -> bool {
        self.rows.len() <= MAX_LIVE_ROWS
    }

    fn is_truncated(&self) -> bool {
        self.has_more && self.rows.len() >= MAX_ROWS
    }

    /// Returns the rows that pass the search and the filters, in order. Missing values are last in either direction.
    fn matches(&self) -> Vec<&Row> {
        let search = self.query.get("search").filter(|_| !self.is_searched).map(str::to_lowercase);
        let is_found = |row: &Row| search.as_ref().is_none_or(|text| row.name.to_lowercase().contains(text));
        let passes = |row: &Row| self.query.filters().iter().all(|filter| filter.matches(row));
        let mut rows: Vec<&Row> = self.rows.iter().filter(|row| is_found(row) && passes(row)).collect();
        if let Some((column, descends)) = self.query.sort() {
            rows.sort_by(|a, b| match (a.value(column), b.value(column)) {
                (Some(a), Some(b)) if descends => b.compare(a),
                (Some(a), Some(b)) => a.compare(b),
                (a, b) => a.is_none().cmp(&b.is_none()),
            });
        }
        rows
    }

    /// Returns the columns of all rows. One that earlier rows lack goes after its neighbor in the first row that has it.
    fn columns(&self) -> Vec<Column<'_>> {
        let chosen = self.query.chosen_columns();
        let filtered = self.query.filters().iter().map(|filter| filter.column.as_str());
        let required: Vec<&str> =
            filtered.chain(self.query.sort().map(|(column, _)| column)).chain([NAME]).collect();
        let mut order: Vec<&Cell> = Vec::new();
        let mut is_default = BTreeMap::<&str, bool>::new();
        for row in &self.rows {
            let mut previous = NAME;
            for cell in &row.cells {
                let name = cell.column.as_str();
                if !is_default.contains_key(name) {
                    if order.len() >= MAX_COLUMNS && cell.is_optional && !required.contains(&name) {
                        continue;
                    }
                    let after = order.iter().position(|other| other.column == previous);
                    order.insert(after.map_or(0, |position| position + 1), cell);
                }
                *is_default.entry(name).or_default() |= !cell.is_optional;
                previous = name;
            }
        }
        let is_shown = |name: &str| {
            required.contains(&name)
                || if chosen.is_empty() { is_default[name] } else { chosen.contains(&name) }
        };
        order.into_iter().map(|first| Column { first, is_shown: is_shown(&first.column) }).collect()
    }

    fn controls(&self, columns: &[Column]) -> Markup {
        let query = self.query;
        html! {
            div.toolbar {
                form.search action=(self.path) role="search" {
                    (query.without(&["search"]).hidden_fields())
                    input type="search" name="search" value=[query.get("search")] placeholder="Search by name" aria-label="Search by name";
                    button.secondary { "Search" }
                }
                @if !columns.is_empty() {
                    @if query.filters().len() < MAX_FILTERS { (self.filter_menu(columns)) }
                    (self.column_menu(columns))
                }
            }
            ul.chips {
                @if let Some(prefix) = query.get("prefix") {
                    (chip(&format!("{NAME} starts with {prefix}"), &query.without(&["prefix"]).href(&self.path)))
                }
                @for (index, filter) in query.filters().iter().enumerate() {
                    (chip(&filter.to_string(), &query.without_filter(index).href(&self.path)))
                }
            }
        }
    }

    fn filter_menu(&self, columns: &[Column]) -> Markup {
        html! {
            details #filter.dropdown name="list-menu" {
                summary.button.secondary { "Filter" }
                form.inline action=(self.path) {
                    (self.query.without(&[]).hidden_fields())
                    select name="column" aria-label="Column" {
                        @for column in columns { option value=(column.name()) { (column.name()) } }
                    }
                    select name="op" aria-label="Operator" { @for operator in Operator::ALL { option { (operator.symbol()) } } }
                    input type="text" name="value" aria-label="Value" placeholder="Text, number or date" required;
                    button { "Add filter" }
                }
            }
        }
    }

    fn column_menu(&self, columns: &[Column]) -> Markup {
        let defaults = self.query.without(&["show"]);
        html! {
            details #columns.dropdown name="list-menu" {
                summary.button.secondary { "Columns" }
                form action=(self.path) {
                    (defaults.hidden_fields())
                    input type="hidden" name="show" value=(NAME);
                    div.choices {
                        @for column in columns.iter().filter(|column| column.name() != NAME) {
                            label { input type="checkbox" name="show" value=(column.name()) checked[column.is_shown]; " " (column.name()) }
                        }
                    }
                    div.inline { button { "Apply" } a href=(defaults.href(&self.path)) { "Reset" } }
                }
            }
        }
    }

    fn table(&self, columns: &[Column], rows: &[&Row]) -> Markup {
        let columns: Vec<&Column> = columns.iter().filter(|column| column.is_shown).collect();
        let is_selectable = self.collection.is_some() || self.comparison.is_some();
        let namesakes = Namesakes::new(&self.rows);
        html! {
            div.wide tabindex="0" { table.list {
                thead { tr {
                    // The script shows this checkbox, which does nothing without it.
                    @if is_selectable { td.select { input type="checkbox" data-select-all aria-label="Select all on this page"; } }
                    @for column in &columns { (self.heading(column)) }
                } }
                tbody {
                    @for row in rows {
                        tr {
                            @if is_selectable { td.select { input type="checkbox" name="id" value=(row.id) aria-label={ "Select " (row.name) }; } }
                            @for column in &columns {
                                td class=[column.is_number().then_some("number")] {
                                    @if let Some(cell) = row.get(column.name()) { (cell.markup) }
                                    @if column.name() == NAME {
                                        @if let Some(distinction) = namesakes.distinction(row) { small { (distinction) } }
                                    }
                                }
                            }
                        }
                    }
                }
            } }
        }
    }

    /// Renders a heading that sorts by its column, or reverses the order.
    fn heading(&self, column: &Column) -> Markup {
        let descends =
            self.query.sort().filter(|(name, _)| *name == column.name()).map(|(_, descends)| descends);
        let will_descend = descends.map_or(column.first.descends_first, |descends| !descends);
        let sorted =
            self.query.with("order", if will_descend { "desc" } else { "asc" }).with("sort", column.name());
        let current = descends.map(|descends| if descends { "descending" } else { "ascending" });
        html! {
            th class=[column.is_number().then_some("number")] scope="col" aria-sort=[current] {
                @if self.path.is_empty() { (column.name()) } @else { a href=(sorted.href(&self.path)) { (column.name()) } }
            }
        }
    }

    fn pager(&self, matches: usize, shown: usize) -> Markup {
        let range = self.query.page_range();
        let page = self.query.page();
        let count = |count: usize| format::count(count as u64);
        let href = |page: usize| self.query.with("page", &page.to_string()).href(&self.path);
        let last_page = matches.div_ceil(self.query.page_size());
        let has_next = page < last_page || (self.has_more && !self.is_truncated());
        html! {
            div.pager {
                span.muted {
                    @if shown == 0 { "0" } @else { (count(range.start + 1)) "–" (count(range.start + shown)) }
                    @if !self.has_more { " of " (count(matches)) }
                }
                @if page > 1 { a.button.secondary rel="prev" href=(href(last_page.min(page - 1))) { "Previous page" } }
                @if has_next { a.button.secondary rel="next" href=(href(page + 1)) { "Next page" } }
                @if has_next || matches > PAGE_SIZES[0] {
                    span.muted { "Rows per page:"
                        @for size in PAGE_SIZES {
                            " "
                            @if size == self.query.page_size() { strong { (size) } } @else {
                                a href=(self.query.with("limit", &size.to_string()).href(&self.path)) { (size) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders an active filter as a link that removes it.
fn chip(label: &str, href: &str) -> Markup {
    html! { li { a href=(href) aria-label={ "Remove the filter " (label) } { (label) " ✕" } } }
}
