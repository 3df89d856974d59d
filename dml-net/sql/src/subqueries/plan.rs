//! Comparing the plans of a query with and without indexes.
//!
//! SQLite does not promise that the output of `EXPLAIN` stays the same, but this crate fixes its version, and
//! `tests/sql/subqueries.rs` covers this use.

use std::collections::BTreeSet;

use dml_net_protocol::problem::Problem;

use crate::database::Database;

pub(super) struct Plan {
    steps: Vec<Step>,
    /// The number of loops in the program.
    loops: usize,
}

struct Step {
    description: String,
    /// True if this reads a whole table for each outer row.
    is_repeated_scan: bool,
}

impl Plan {
    pub(super) fn of(database: &Database, sql: &str) -> Result<Self, Problem> {
        Self::explain(&database.connection, sql).map_err(|error| database.problem(error))
    }

    fn explain(connection: &rusqlite::Connection, sql: &str) -> rusqlite::Result<Self> {
        let mut steps = Vec::new();
        let mut correlated = BTreeSet::<i64>::new();
        let mut outline = connection.prepare(&format!("explain query plan {sql}"))?;
        let mut rows = outline.raw_query();
        while let Some(row) = rows.next()? {
            let parent: i64 = row.get(1)?;
            let description: String = row.get(3)?;
            let is_correlated = description.starts_with("CORRELATED ") || correlated.contains(&parent);
            if is_correlated {
                correlated.insert(row.get(0)?);
            }
            // The scan for a minimum or a maximum is called a search, and EXISTS may have become a join.
            let is_read = description.starts_with("SCAN ") || description.starts_with("SEARCH ");
            let is_repeated = is_correlated || description.ends_with(" EXISTS");
            steps.push(Step {
                is_repeated_scan: is_read && is_repeated && !description.contains(" USING "),
                description,
            });
        }
        let mut loops = 0;
        let mut program = connection.prepare(&format!("explain {sql}"))?;
        let mut instructions = program.raw_query();
        while let Some(instruction) = instructions.next()? {
            loops += usize::from(instruction.get::<_, String>(1)? == "Next");
        }
        Ok(Self { steps, loops })
    }

    pub(super) fn has_repeated_scan(&self) -> bool {
        self.steps.iter().any(|step| step.is_repeated_scan)
    }

    /// Returns the fewest equalities among the lookups that replace repeated scans of `original`. Returns `None` if
    /// there is no such lookup, or if the plans differ in any other way.
    pub(super) fn key_length(&self, original: &Self) -> Option<usize> {
        // A lookup with IN is described as an equality, but adds a loop that visits the rows in the order of the keys.
        if self.steps.len() != original.steps.len() || self.loops != original.loops {
            return None;
        }
        let changes =
            original.steps.iter().zip(&self.steps).filter(|(old, new)| old.description != new.description);
        let lengths = changes
            .map(|(old, new)| if old.is_repeated_scan { new.description.matches("=?").count() } else { 0 });
        lengths.min().filter(|length| *length > 0)
    }
}
