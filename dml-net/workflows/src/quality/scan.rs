//! Finds the rules that a dataset breaks, from its statistics and at most one pass over its rows.

use std::io;

use arrow_array::{Array, RecordBatch};
use dml_compute::table::to_json_rows;
use dml_core::Column;
use dml_net_client::ClientError;
use dml_net_protocol::{
    format::{abbreviate, count, counted, plain_value},
    problem::Problem,
    view::DatasetView,
};
use serde_json::{Map, Value};
use tokio::runtime::Handle;

use super::{
    MAX_EXAMPLES,
    range::Bounds,
    rules::CheckArguments,
    unique::{Duplicates, KEYS_IN_MEMORY, KeySpool},
};
use crate::StepContext;

/// The length to which a value in an example is shortened.
const MAX_VALUE_CHARS: usize = 40;

/// The check of one dataset.
pub(super) struct Inspection<'a> {
    dataset: &'a DatasetView,
    violations: Vec<String>,
    searches: Vec<Search<'a>>,
    /// The columns that must be unique together. Empty if the dataset lacks one.
    key: &'a [String],
}

/// The rows whose value in one column breaks a rule.
struct Search<'a> {
    position: usize,
    name: &'a str,
    /// `None` to search for missing values.
    bounds: Option<Bounds>,
    /// The words between the column's name and the number of rows.
    description: String,
    count: u64,
    examples: Vec<String>,
}

impl<'a> Inspection<'a> {
    /// Applies the rules that need no rows, and plans the search for the others.
    pub(super) fn new(rules: &'a CheckArguments, dataset: &'a DatasetView) -> Self {
        let mut inspection =
            Self { dataset, violations: Vec::new(), searches: Vec::new(), key: &rules.unique };
        let rows = counted(dataset.rows, "row");
        if let Some(min) = rules.min_rows.filter(|min| dataset.rows < *min) {
            inspection.violations.push(format!("it has {rows}, but min_rows is {min}"));
        }
        if let Some(max) = rules.max_rows.filter(|max| dataset.rows > *max) {
            inspection.violations.push(format!("it has {rows}, but max_rows is {max}"));
        }
        let mut named = rules.named_columns();
        for (position, column) in dataset.columns.iter().enumerate() {
            if let Some(wanted) =
                named.remove(&column.name).flatten().filter(|wanted| *wanted != column.r#type)
            {
                let found = column.r#type.name();
                inspection.violations.push(format!(
                    "column '{}' is {found}, not {}",
                    column.name,
                    wanted.name()
                ));
            }
            inspection.plan_searches(rules, position, column);
        }
        for name in named.into_keys() {
            inspection.violations.push(format!("there is no column '{name}'"));
            if rules.unique.contains(name) {
                inspection.key = &[];
            }
        }
        inspection
    }

    fn plan_searches(&mut self, rules: &CheckArguments, position: usize, column: &'a Column) {
        let name = column.name.as_str();
        let search = |bounds, description| Search {
            position,
            name,
            bounds,
            description,
            count: 0,
            examples: Vec::new(),
        };
        let share = column.nulls as f64 / self.dataset.rows.max(1) as f64;
        if let Some(limit) = rules.max_missing(column).filter(|limit| share > *limit) {
            self.searches.push(search(None, format!("exceeds max_missing = {limit}, with missing values")));
        }
        let Some(rule) = rules.range.get(name) else { return };
        if let Some(bounds) = rule.for_type(column.r#type) {
            self.searches.push(search(Some(bounds), format!("is {rule}")));
        } else if column.nulls < self.dataset.rows {
            let found = column.r#type.name();
            self.violations
                .push(format!("column '{name}' is {found}, so it cannot be checked for values {rule}"));
        }
    }

    /// Reads the rows if a rule needs them, and returns all violations. Blocks.
    pub(super) fn finish(mut self, context: &StepContext) -> Result<Vec<String>, ClientError> {
        if self.searches.is_empty() && self.key.is_empty() {
            return Ok(self.violations);
        }
        let duplicates = self.scan(context)?;
        let total = counted(self.dataset.rows, "row");
        for search in self.searches.iter().filter(|search| search.count > 0) {
            let Search { name, description, .. } = search;
            let rows = count(search.count);
            let examples = search.examples.join(", ");
            self.violations
                .push(format!("column '{name}' {description} in {rows} of {total}, such as {examples}"));
        }
        if duplicates.count > 0 {
            let violation = self.describe(&duplicates, context)?;
            self.violations.push(violation);
        }
        Ok(self.violations)
    }

    fn scan(&mut self, context: &StepContext) -> Result<Duplicates, Problem> {
        let dataset = self.dataset;
        let keys = (!self.key.is_empty()).then(|| KeySpool::new(self.key, dataset.rows, KEYS_IN_MEMORY));
        let mut keys = keys.transpose().map_err(spool_error)?;
        let mut rows_before = 0;
        context.client().read_batches(&Handle::current(), dataset, |batch| {
            if context.is_stopped() {
                return Err(Problem::internal("the step was stopped"));
            }
            for search in &mut self.searches {
                search.push(&batch, rows_before);
            }
            if let Some(keys) = &mut keys {
                keys.push(&batch, rows_before).map_err(spool_error)?;
            }
            rows_before += batch.num_rows() as u64;
            context.progress(format!("{} of {} rows", count(rows_before), count(dataset.rows)));
            Ok(true)
        })?;
        match keys {
            Some(keys) => keys.finish(|| context.is_stopped()).map_err(spool_error),
            None => Ok(Duplicates::default()),
        }
    }

    /// Fetches the keys of the examples, of which the scan has kept only digests.
    fn describe(&self, duplicates: &Duplicates, context: &StepContext) -> Result<String, ClientError> {
        let id = self.dataset.id.to_string();
        let mut examples = Vec::new();
        for (row, first) in &duplicates.examples {
            let fetched = Handle::current().block_on(context.client().rows(&id, *row, 1))?.rows;
            let values: Vec<String> = self.key.iter().map(|name| first_value(&fetched, name)).collect();
            examples.push(format!("({}) in rows {} and {}", values.join(", "), first + 1, row + 1));
        }
        let rows = counted(duplicates.count, "row");
        Ok(format!(
            "the unique key ({}) repeats in {rows}, such as {}",
            self.key.join(", "),
            examples.join(", ")
        ))
    }
}

impl Search<'_> {
    fn push(&mut self, batch: &RecordBatch, rows_before: u64) {
        let values = batch.column(self.position);
        let rows: Vec<usize> = match &self.bounds {
            Some(bounds) => bounds.outliers(values),
            None => (0..values.len()).filter(|row| values.is_null(*row)).collect(),
        };
        self.count += rows.len() as u64;
        for row in rows.into_iter().take(MAX_EXAMPLES - self.examples.len()) {
            let mut example = format!("row {}", rows_before + row as u64 + 1);
            if self.bounds.is_some() {
                example =
                    format!("{} in {example}", first_value(&to_json_rows(&batch.slice(row, 1)), self.name));
            }
            self.examples.push(example);
        }
    }
}

/// Formats a column's value in the first of `rows`.
fn first_value(rows: &[Map<String, Value>], column: &str) -> String {
    let value = rows.first().and_then(|row| row.get(column));
    abbreviate(&value.map(plain_value).unwrap_or_default(), MAX_VALUE_CHARS)
}

fn spool_error(error: io::Error) -> Problem {
    Problem::internal(format!(
        "cannot keep the keys in temporary files ({error}): check the space in the worker's TMPDIR"
    ))
}
