//! Small queries that tell whether a trap matters for the loaded rows.

use dml_core::ErrorCode;

use super::{
    Checker,
    types::{Rows, Type, Typed},
};
use crate::database::Database;

/// All probes of a query together may read its tables this often, and this many rows more. Beyond that, the checker
/// assumes the worst.
const MAX_SCANS: usize = 3;
const EXTRA_ROWS: usize = 500_000;

/// The cost of preparing a probe, in rows.
const SETUP_ROWS: usize = 100;

/// The size up to which a table is probed for facts that few queries need.
const SMALL_TABLE_ROWS: usize = 10_000;

/// The comparison converts `v` only if all of it is a number, whereas the cast reads any prefix.
pub(super) const IS_NO_NUMBER: &str = "cast(v as numeric) <> v";

/// Returns the number of rows that the probes of a query may read.
pub(super) fn budget(database: &Database) -> usize {
    EXTRA_ROWS + MAX_SCANS * database.tables.values().map(|table| table.rows).sum::<usize>()
}

impl Checker<'_> {
    /// Returns the value of an expression as text, or `None` if it is null or fails.
    fn evaluate(&mut self, expression: &str) -> Option<String> {
        if let Some(known) = self.probes.get(expression) {
            return known.clone();
        }
        if self.failure.is_some() {
            return None;
        }
        let select = format!("select substr({expression}, 1, 40)");
        let result = self.database.connection.query_row(&select, [], |row| row.get::<_, Option<String>>(0));
        let value = result.unwrap_or_else(|error| {
            // The query itself may never compute the value that failed.
            self.failure =
                Some(self.database.problem(error)).filter(|problem| !problem.is(ErrorCode::BadSql));
            None
        });
        self.probes.insert(expression.into(), value.clone());
        value
    }

    /// Returns whether a query over `rows` has a result, or `None` if that is unknown.
    fn exists(&mut self, select: &str, rows: Option<&Rows>) -> Option<bool> {
        let expression = format!("exists ({select})");
        if let Some(rows) = rows.filter(|_| !self.probes.contains_key(&expression)) {
            self.probe_budget = self.probe_budget.checked_sub(SETUP_ROWS + rows.count)?;
        }
        let is_found = self.evaluate(&expression)? == "1";
        let has_later_rows = rows.is_some() && self.is_feature_set();
        (is_found || !has_later_rows).then_some(is_found)
    }

    /// Returns whether a value `v` that is not null meets the condition, or `None` if that is unknown.
    pub(super) fn probe(&mut self, value: &Typed, condition: &str) -> Option<bool> {
        let sql = value.sample_sql()?;
        let clauses = value.rows().map_or("", |rows| &*rows.clauses);
        self.exists(
            &format!("select 1 from (select {sql} as v {clauses}) where ({condition}) and v is not null"),
            value.rows(),
        )
    }

    /// Like [`Self::may_have`], but trusts a value that no probe could compute.
    pub(super) fn suspects(&mut self, value: &Typed, condition: &str) -> bool {
        self.probe(value, condition).unwrap_or(value.rows().is_some())
    }

    pub(super) fn may_be_null(&mut self, value: &Typed) -> bool {
        let is_null =
            Typed::derive(Type::Boolean, std::slice::from_ref(value), |sql| format!("{} is null", sql[0]));
        value.rows().is_some_and(|rows| rows.count > SMALL_TABLE_ROWS) || self.may_have(&is_null, "v")
    }

    pub(super) fn may_have(&mut self, value: &Typed, condition: &str) -> bool {
        self.probe(value, condition) != Some(false)
    }

    pub(super) fn may_have_fraction(&mut self, value: &Typed) -> bool {
        !matches!(value.r#type.numeric(), Type::Integer | Type::Whole)
            && self.may_have(value, "cast(v as real) <> cast(cast(v as integer) as real)")
    }

    /// Returns `true` if no two rows agree in these values, which must have samples from the same rows.
    pub(super) fn is_unique(&mut self, values: &[&Typed]) -> bool {
        let Some(rows) = values.first().and_then(|value| value.rows()) else { return false };
        let keys: Vec<String> = values.iter().filter_map(|value| value.sample_sql()).collect();
        self.exists(
            &format!("select 1 {} group by {} having count(*) > 1", rows.clauses, keys.join(", ")),
            Some(rows),
        ) == Some(false)
    }

    /// Narrows the type of a string by its form, so that `substr(at, 1, 10)` is a date. This reads no table.
    pub(super) fn narrow_text(&mut self, mut value: Typed) -> Typed {
        if let Some(text) = value.example.as_deref().and_then(|example| self.evaluate(example)) {
            value.r#type = Type::of_string(&text);
        }
        value
    }
}
