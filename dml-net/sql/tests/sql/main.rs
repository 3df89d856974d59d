//! Tests of queries on the embedded SQLite engine.

#![cfg(test)]

mod differential;
mod functions;
mod subqueries;

use std::collections::BTreeMap;

use arrow_array::RecordBatch;
use dml_compute::table::{Note, column_type, to_json_rows};
use dml_net_protocol::problem::Problem;
use dml_net_sql::{Database, QueryLimits, on_query_thread};
use serde_json::{Map, Value};

type Row = Map<String, Value>;
type Table = (&'static str, RecordBatch);

/// Returns the rows and the warnings of a query.
fn run(tables: &[Table], query: &str) -> Result<(Vec<Row>, Vec<Note>), Problem> {
    run_until(tables, query, || false)
}

fn run_until(
    tables: &[Table],
    query: &str,
    is_cancelled: impl Fn() -> bool + Send + 'static,
) -> Result<(Vec<Row>, Vec<Note>), Problem> {
    on_query_thread(move || {
        let mut database = Database::new(QueryLimits::default(), is_cancelled)?;
        for (name, rows) in tables {
            let fields = rows.schema_ref().fields().iter();
            let columns: Vec<_> =
                fields.map(|field| (field.name().clone(), column_type(field.data_type()).unwrap())).collect();
            database.create_table(name, &columns)?;
            database.insert(name, rows)?;
        }
        let result = database.run(query, &BTreeMap::new(), &BTreeMap::new(), |_| {})?;
        let mut rows = Vec::new();
        result.for_each_batch(&mut |batch| {
            rows.extend(to_json_rows(&batch));
            Ok(())
        })?;
        Ok((rows, result.warnings))
    })
}

/// Returns the column `x` of a query's result.
fn values(tables: &[Table], query: &str) -> Value {
    let (rows, _) = run(tables, query).unwrap_or_else(|problem| panic!("{query}: {}", problem.detail));
    rows.iter().map(|row| row["x"].clone()).collect()
}
