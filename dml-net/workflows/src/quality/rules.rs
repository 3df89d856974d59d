//! The arguments of the `check` step.

use std::collections::BTreeMap;

use dml_core::{Column, ColumnType};
use schemars::JsonSchema;
use serde::Deserialize;

use super::range::RangeRule;

/// Checks a dataset, and fails with every rule that it breaks.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckArguments {
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub(super) dataset: String,
    /// The minimum number of rows.
    pub(super) min_rows: Option<u64>,
    /// The maximum number of rows.
    pub(super) max_rows: Option<u64>,
    /// The columns that must exist. The dataset may have others.
    columns: Option<RequiredColumns>,
    /// The maximum share of missing values, from 0 to 1.
    max_missing: Option<MissingShares>,
    /// The inclusive bounds of numeric, date and datetime columns.
    #[serde(default)]
    pub(super) range: BTreeMap<String, RangeRule>,
    /// The columns that together identify a row. Rows with a missing value in one of them are ignored.
    #[serde(default)]
    pub(super) unique: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "columns must be a list of names, or give each a type: integer, float, boolean, text, date or datetime"
)]
enum RequiredColumns {
    /// The names.
    Names(Vec<String>),
    /// The type of each column.
    Types(BTreeMap<String, ColumnType>),
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "max_missing must be a share such as 0.05, or a table such as { age = 0.05 }")]
enum MissingShares {
    /// The limit for every column.
    All(f64),
    /// The limits of some columns.
    ByColumn(BTreeMap<String, f64>),
}

impl CheckArguments {
    /// Returns the invalid arguments, each with its path.
    pub(super) fn errors(&self) -> Vec<(&'static str, String)> {
        let mut errors = Vec::new();
        let shares = match &self.max_missing {
            Some(MissingShares::All(share)) => vec![*share],
            Some(MissingShares::ByColumn(shares)) => shares.values().copied().collect(),
            None => Vec::new(),
        };
        if let Some(share) = shares.iter().find(|share| !(0.0..=1.0).contains(*share)) {
            errors.push(("max_missing", format!("max_missing is a share from 0 to 1, not {share}")));
        }
        for (name, rule) in &self.range {
            if let Err(why) = rule.validate() {
                errors.push(("range", format!("the range of '{name}' {why}")));
            }
        }
        let has_row_rule = self.min_rows.is_some() || self.max_rows.is_some() || !self.unique.is_empty();
        let has_column_rule = self.columns.is_some() || self.max_missing.is_some() || !self.range.is_empty();
        if !has_row_rule && !has_column_rule {
            let message =
                "this step checks nothing: give min_rows, max_rows, columns, max_missing, range or unique";
            errors.push(("", message.to_owned()));
        }
        errors
    }

    /// Returns the columns that any rule names, with their required types.
    pub(super) fn named_columns(&self) -> BTreeMap<&String, Option<ColumnType>> {
        let mut named: BTreeMap<&String, Option<ColumnType>> = BTreeMap::new();
        named.extend(self.range.keys().chain(&self.unique).map(|name| (name, None)));
        if let Some(MissingShares::ByColumn(shares)) = &self.max_missing {
            named.extend(shares.keys().map(|name| (name, None)));
        }
        match &self.columns {
            Some(RequiredColumns::Names(names)) => named.extend(names.iter().map(|name| (name, None))),
            Some(RequiredColumns::Types(types)) => {
                named.extend(types.iter().map(|(name, wanted)| (name, Some(*wanted))));
            }
            None => {}
        }
        named
    }

    /// Returns the maximum share of missing values in a column.
    pub(super) fn max_missing(&self, column: &Column) -> Option<f64> {
        match self.max_missing.as_ref()? {
            MissingShares::All(share) => Some(*share),
            MissingShares::ByColumn(shares) => shares.get(&column.name).copied(),
        }
    }
}
