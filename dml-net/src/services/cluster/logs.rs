//! `/v1/logs`: this worker's recent log entries, for administrators.

use dml_core::ErrorCode;
use dml_net_protocol::{json::Json, problem::Problem, view::Page};
use dml_net_transport::telemetry::logs::{Level, LogLine};
use serde::Deserialize;

use crate::{api::extract::QueryParams, services::Context};

/// Query parameters of `GET /v1/logs`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogsQuery {
    level: Option<Level>,
    limit: Option<usize>,
}

pub(crate) async fn list(
    cx: Context,
    QueryParams(query): QueryParams<LogsQuery>,
) -> Result<Json<Page<LogLine>>, Problem> {
    let limit = query.limit.unwrap_or(200);
    if !(1..=2000).contains(&limit) {
        return Err(Problem::of(ErrorCode::BadLimit, format!("limit must be from 1 to 2000, not {limit}")));
    }
    let logs = cx.worker.options.logs.as_ref();
    let items = logs.map(|logs| logs.last(query.level.unwrap_or(Level::Info), limit)).unwrap_or_default();
    Ok(Json(Page { items, next_cursor: None }))
}
