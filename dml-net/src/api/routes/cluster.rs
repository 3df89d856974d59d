//! The operations on nodes, logs and health.

use dml_net_protocol::view::{
    BacklogView, JobTiming, NodeDetails, NodeUsage, Page, RoutingDetails, Timeline,
};
use dml_net_transport::telemetry::{
    log_search::{LogQuery, LogResults},
    logs::LogLine,
};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{strings, text},
};

pub(super) fn declare(api: &mut Operations) {
    let nodes = api.json_body::<Page<NodeDetails>>();
    api.operation("get", "/v1/nodes", "Lists all known nodes, including those that failed or left").response(
        "200",
        "The nodes.",
        [nodes],
    );
    api.show::<RoutingDetails>("/v1/routing/{id}", "a resource's replicas, owner and leases");
    let backlog = api.json_body::<BacklogView>();
    api.operation("get", "/v1/backlog", "Shows the waiting and running work, and the workers that it needs")
        .query(
            "labels",
            json!({ "type": "string" }),
            "The comma-separated labels of the pool of workers to size; none by default.",
        )
        .query("only_labeled", json!({ "type": "boolean" }), "Leave out work that requires no label.")
        .response("200", "The backlog by scheduling class.", [backlog]);
    let usage = api.json_body::<Page<NodeUsage>>();
    api.operation("get", "/v1/usage", "Shows the CPU, memory and disk usage of nodes")
        .description(
            "Without `node`, returns the latest sample of every node. Nodes without samples are left out.",
        )
        .query(
            "node",
            strings(),
            "A node whose samples of the last 15 minutes are wanted. Repeatable up to 100 times.",
        )
        .response("200", "The nodes, ordered by name.", [usage]);
    let timings = api.json_body::<Page<JobTiming>>();
    api.operation("get", "/v1/timelines", "Lists when recent trainings, studies and predictions ran")
        .query(
            "limit",
            json!({ "type": "integer", "minimum": 1, "maximum": 1000 }),
            "Maximum number of items; 50 by default.",
        )
        .response("200", "The timings, the most recently active first.", [timings]);
    api.show::<Timeline>(
        "/v1/timelines/{id}",
        "when and where the work units of a training, study or prediction ran",
    );
    let lines = api.json_body::<Page<LogLine>>();
    api.operation("get", "/v1/logs", "Lists this worker's recent log entries, newest first")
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
        .response("200", "The log entries.", [lines]);
    let query = api.json_body::<LogQuery>();
    let results = api.json_body::<LogResults>();
    api.operation("post", "/v1/logs/search", "Searches the logs of all nodes")
        .description(
            "Requires an administrator if the cluster uses authentication. To follow the logs, repeat the \
             request with the `cursor` of the previous response.",
        )
        .request_body([query])
        .response("200", "The matching lines, and the outcome on each node.", [results]);
    for (path, description) in [
        ("/healthz", "Checks that the worker is alive"),
        ("/readyz", "Checks that the worker can reach a db node and is not shutting down"),
        ("/metrics", "Shows metrics in the Prometheus format"),
    ] {
        api.operation("get", path, description).response("200", "Success.", [("text/plain", text())]);
    }
}
