//! The operations on nodes, logs and health.

use serde_json::json;

use super::{builder::DocumentBuilder, content::text};
use crate::{
    protocol::view::{NodeDetails, Page, RoutingDetails},
    telemetry::{
        log_search::{LogQuery, LogResults},
        logs::LogLine,
    },
};

pub(super) fn describe(api: &mut DocumentBuilder) {
    let nodes = api.json_body::<Page<NodeDetails>>();
    api.operation("get", "/v1/nodes", "Lists all known nodes, including those that failed or left").response(
        "200",
        "The nodes.",
        [nodes],
    );
    api.show::<RoutingDetails>("/v1/routing/{id}", "a resource's replicas, owner and leases");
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
