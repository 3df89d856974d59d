//! `/v1/usage` and `/v1/timelines`: the recent resource usage of nodes, and when the work units of jobs ran.

use axum::{Router, extract::Path, routing::get};
use dml_core::{
    ErrorCode,
    node::{Request, Response},
};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{JobTiming, NodeUsage, Page, Timeline},
};
use dml_net_transport::telemetry::activity::ActivityQuery;
use serde::Deserialize;

use super::nodes::resolve_any_id;
use crate::{
    api::{extract::QueryParams, table_query::TableQuery},
    services::{
        Context, Services,
        lookup::{db_request, unexpected_response},
        pagination::check_limit,
    },
};

/// Maximum number of nodes whose history one request can ask for.
const MAX_NODES: usize = 100;

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route("/v1/usage", get(usage))
        .route("/v1/timelines", get(timings))
        .route("/v1/timelines/{id}", get(timeline))
}

/// Returns the history of the named nodes, or else the latest sample of every node.
async fn usage(cx: Context, query: TableQuery) -> Result<Json<Page<NodeUsage>>, Problem> {
    query.allow_only(&["node"])?;
    let nodes: Vec<String> = query.all("node").map(Into::into).collect();
    if nodes.len() > MAX_NODES {
        let detail =
            format!("a request may name at most {MAX_NODES} nodes, not {}: send several", nodes.len());
        return Err(Problem::of(ErrorCode::BadQuery, detail));
    }
    let query =
        if nodes.is_empty() { ActivityQuery::LatestUsage } else { ActivityQuery::UsageHistory(nodes) };
    Ok(Json(Page { items: cx.worker.link.activity(&query).await?.usage, next_cursor: None }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TimingsQuery {
    limit: Option<usize>,
}

async fn timings(
    cx: Context,
    QueryParams(query): QueryParams<TimingsQuery>,
) -> Result<Json<Page<JobTiming>>, Problem> {
    let query = ActivityQuery::Timings(check_limit(query.limit.unwrap_or(50))?);
    Ok(Json(Page { items: cx.worker.link.activity(&query).await?.timings, next_cursor: None }))
}

async fn timeline(cx: Context, Path(id_or_name): Path<String>) -> Result<Json<Timeline>, Problem> {
    let id = resolve_any_id(&cx, &id_or_name).await?;
    // This rejects an unknown ID, and leads from a model to its training.
    let Response::Route(route) = db_request(&cx, Request::Route { id }).await? else {
        return Err(unexpected_response());
    };
    let mut result = cx.worker.link.activity(&ActivityQuery::Timeline(route.root)).await?;
    Ok(Json(literal!(Timeline { timing: result.timings.pop(), spans: result.spans })))
}
