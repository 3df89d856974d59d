//! SQL over tables, in an embedded SQLite database, and the feature sets that are built on it.
//!
//! Everything here blocks, and none of it uses the network. The workflow step `sql` runs queries over datasets. A
//! [`FeatureSet`] is a query that is applied to each row before a model is trained on it or predicts it.

mod check;
mod database;
mod feature_set;
mod formats;
mod functions;
mod limits;
mod marker;
mod monitor;
mod query;
mod result;
mod subqueries;
mod syntax;
mod time;
mod transform;
mod values;

#[doc(hidden)]
pub use self::{
    database::Database,
    feature_set::MAX_FEATURE_SET_BYTES,
    formats::inherited_formats,
    limits::{QueryLimits, on_query_thread},
    query::{MAX_TABLES, check_query, placeholders},
    result::QueryResult,
    time::to_sql_instant,
    transform::FeatureTransform,
    values::table_problem,
};
pub use self::{
    feature_set::{FEATURE_SET_PREFIX, FeatureColumn, FeatureSet},
    marker::FeatureSetVersion,
    query::missing_tables,
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

/// Returns the error for a query that is invalid or fails on its data.
fn bad_sql(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadSql, detail)
}

/// Returns the error for a query that exceeds a limit.
#[doc(hidden)]
pub fn over_limit(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::SqlLimit, detail)
}
