//! The operations on nodes, logs and health.

use axum::{extract::Path, http::HeaderMap};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Admin, DbNode, Public, Read},
    problem::Problem,
    routes::{LOG_SEARCH, MACHINES, METRICS, NODE_LOG_SEARCH},
    view::{
        BacklogQuery, BacklogView, HealthView, JobTiming, MachinesView, NodeUsage, NodeView, Page,
        RoutingView, Timeline,
    },
};
use dml_net_transport::{
    identity::admin_proof::credential,
    telemetry::{
        log_search::{
            LogQuery, LogResults,
            wire::{NodeResult, NodeSearch},
        },
        logs::{Level, LogLine},
        metrics::MetricsPage,
    },
};
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{JsonObject, QueryParams},
    operations::{
        Operation, Operations,
        content::{strings, text},
    },
    responses::JsonResult,
    table_query::TableQuery,
};

/// Maximum size of a query, in bytes. Only the cursor grows with the cluster.
const MAX_QUERY_BYTES: usize = 512 << 10;

pub(super) fn declare(api: &mut Operations) {
    api.get("/v1/nodes", Read, nodes, "Lists all known nodes, including those that failed or left")
        .json::<Page<NodeView>>("200", "The nodes.");
    api.get(MACHINES, Read, machines, "Lists the machines that have shared or joined the cluster")
        .json::<MachinesView>("200", "The machines.");
    api.get("/v1/health", Read, health, "Shows what needs attention in the cluster")
        .description("Only an administrator gets the alerts on other owners and their workflows.")
        .json::<HealthView>("200", "The alerts and the main figures.");
    api.get("/v1/routing/{id}", Read, routing, "Shows a resource's replicas, owner and leases")
        .view::<RoutingView>();
    let summary = "Shows the waiting and running work, and the workers that it needs";
    api.get("/v1/backlog", Read, backlog, summary)
        .query(
            "labels",
            text(),
            "The comma-separated labels of the pool of workers to size; none by default.",
        )
        .query("only_labeled", json!({ "type": "boolean" }), "Leave out work that requires no label.")
        .json::<BacklogView>("200", "The backlog by scheduling class.");
    api.get("/v1/usage", Read, usage, "Shows the CPU, memory and disk usage of nodes")
        .description(
            "Without `node`, returns the latest sample of every node. Nodes without samples are left out.",
        )
        .query(
            "node",
            strings(),
            "A node whose samples of the last 15 minutes are wanted. Repeatable up to 100 times.",
        )
        .json::<Page<NodeUsage>>("200", "The nodes, ordered by name.");
    api.get("/v1/timelines", Read, timings, "Lists when recent trainings, studies and predictions ran")
        .query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 1000 }),
            "Maximum number of items; 50 by default.",
        )
        .json::<Page<JobTiming>>("200", "The timings, the most recently active first.");
    let summary = "Shows when and where the work units of a training, study or prediction ran";
    api.get("/v1/timelines/{id}", Read, timeline, summary).view::<Timeline>();
    api.get("/v1/logs", Admin, logs, "Lists this worker's recent log entries, newest first")
        .description(
            "Requires an administrator if the cluster uses authentication. Entries are lost \
             when the worker restarts.",
        )
        .query(
            "level",
            json!({ "type": "string", "enum": ["error", "warn", "info", "debug"] }),
            "Minimum severity; `info` by default.",
        )
        .query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 2000 }),
            "Maximum number of entries; 200 by default.",
        )
        .json::<Page<LogLine>>("200", "The log entries.");
    api.post(LOG_SEARCH, Admin, search_logs, "Searches the logs of all nodes")
        .audited(false)
        .body_limit(MAX_QUERY_BYTES)
        .description(
            "Requires an administrator if the cluster uses authentication. To follow the logs, repeat the \
             request with the `cursor` of the previous response.",
        )
        .json_request::<LogQuery>()
        .json::<LogResults>("200", "The matching lines, and the outcome on each node.");
    api.post(NODE_LOG_SEARCH, DbNode, search_own_logs, "Searches this worker's logs").unlisted();
    let plain_text =
        |operation: Operation<'_>| operation.response("200", "Success.", [("text/plain", text())]);
    plain_text(api.get("/healthz", Public, async || "alive\n", "Checks that the worker is alive"));
    let summary = "Checks that the worker can reach a db node and is not shutting down";
    plain_text(api.get("/readyz", Public, ready, summary));
    plain_text(api.get(METRICS, Read, metrics, "Shows metrics in the Prometheus format"));
}

async fn nodes(Call(services, user): Call) -> JsonResult<Page<NodeView>> {
    services.cluster().nodes(&user).await.map(Json)
}

async fn machines(Call(services, user): Call) -> JsonResult<MachinesView> {
    services.cluster().machines(&user).await.map(Json)
}

async fn health(Call(services, user): Call) -> JsonResult<HealthView> {
    services.cluster().health(&user).await.map(Json)
}

async fn routing(Call(services, user): Call, Path(id): Path<String>) -> JsonResult<RoutingView> {
    services.cluster().routing(&user, &id).await.map(Json)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TimingsQuery {
    limit: Option<usize>,
}

async fn timings(
    Call(services, user): Call,
    QueryParams(TimingsQuery { limit }): QueryParams<TimingsQuery>,
) -> JsonResult<Page<JobTiming>> {
    services.cluster().timings(&user, limit).await.map(Json)
}

async fn timeline(Call(services, user): Call, Path(id): Path<String>) -> JsonResult<Timeline> {
    services.cluster().timeline(&user, &id).await.map(Json)
}

async fn usage(Call(services, user): Call, query: TableQuery) -> JsonResult<Page<NodeUsage>> {
    query.allow_only(&["node"])?;
    let nodes: Vec<String> = query.all("node").map(Into::into).collect();
    services.cluster().usage(&user, nodes).await.map(Json)
}

/// Query parameters of `GET /v1/backlog`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PoolParams {
    labels: String,
    only_labeled: bool,
}

async fn backlog(
    Call(services, user): Call,
    QueryParams(query): QueryParams<PoolParams>,
) -> JsonResult<BacklogView> {
    let labels = query.labels.split_terminator(',').map(Into::into).collect();
    let pool = BacklogQuery { labels, only_labeled: query.only_labeled };
    services.cluster().backlog(&user, pool).await.map(Json)
}

async fn ready(Call(services, user): Call) -> Result<&'static str, Problem> {
    services.cluster().check_ready(&user).await.map(|()| "ready\n")
}

async fn metrics(Call(services, user): Call) -> Result<MetricsPage, Problem> {
    services.cluster().metrics(&user).await
}

/// Query parameters of `GET /v1/logs`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LogsQuery {
    level: Option<Level>,
    limit: Option<usize>,
}

async fn logs(
    Call(services, user): Call,
    QueryParams(LogsQuery { level, limit }): QueryParams<LogsQuery>,
) -> JsonResult<Page<LogLine>> {
    services.cluster().logs(&user, level, limit).map(Json)
}

async fn search_logs(
    Call(services, user): Call,
    headers: HeaderMap,
    JsonObject(query): JsonObject<LogQuery>,
) -> JsonResult<LogResults> {
    services.cluster().search_logs(&user, credential(&headers), query).await.map(Json)
}

async fn search_own_logs(
    Call(services, user): Call,
    Json(request): Json<NodeSearch>,
) -> JsonResult<NodeResult> {
    services.cluster().search_own_logs(&user, request).await.map(Json)
}
