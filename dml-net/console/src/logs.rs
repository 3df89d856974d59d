//! The logs page: a search of the logs of all nodes.

use axum::{
    extract::Extension,
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::routes::escape;
use dml_net_transport::telemetry::{
    log_search::{LogQuery, LogResults},
    logs::{Level, LogLine},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult, alert},
};

/// Maximum number of lines shown.
const MAX_LINES: usize = 200;

/// The fields of the search form. An empty field is no filter.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct SearchForm {
    pattern: String,
    level: Option<Level>,
    since: String,
    node: String,
    trace: String,
    /// If true, the search is repeated every second.
    live: bool,
}

impl SearchForm {
    fn level(&self) -> Level {
        self.level.unwrap_or(Level::Info)
    }

    fn to_query(&self) -> LogQuery {
        let optional = |text: &str| Some(text.trim().to_string()).filter(|text| !text.is_empty());
        LogQuery {
            level: Some(self.level()),
            since: optional(&self.since),
            nodes: optional(&self.node).into_iter().collect(),
            trace: optional(&self.trace),
            limit: Some(MAX_LINES),
            ..LogQuery::new(&self.pattern)
        }
    }
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    headers: HeaderMap,
    LenientQuery(form): LenientQuery<SearchForm>,
) -> PageResult {
    // The db node verifies for itself that an administrator is searching.
    let client = client.on_behalf_of(headers.get(header::AUTHORIZATION));
    let mut status = StatusCode::OK;
    let results = match client.search_logs(&form.to_query()).await {
        Ok(results) => search_results(&results),
        // This worker's own lines may explain why the cluster cannot be searched.
        Err(ClientError::Problem(problem)) if [403, 503].contains(&problem.status) => {
            let lines = client.logs(form.level(), MAX_LINES).await.map_err(layout.error_page())?;
            html! { (alert(&problem)) (worker_lines(&lines)) }
        }
        Err(ClientError::Problem(problem)) => {
            status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
            alert(&problem)
        }
        Err(error) => return Err(layout.error_page()(error)),
    };
    let main = html! {
        h1 { "Logs" }
        (search_form(&form))
        div #live data-live[form.live] { (results) }
    };
    Ok((status, layout.page("Logs", main)).into_response())
}

fn search_form(form: &SearchForm) -> Markup {
    html! {
        form action="logs" role="search" {
            div.fields {
                label { "Regular expression" input type="search" name="pattern" value=(form.pattern); }
                label { "Minimum level" select name="level" {
                    @for level in Level::ALL { option selected[level == form.level()] { (level.name()) } }
                } }
                label { "Since" input name="since" value=(form.since) placeholder="15m, 12h or 7d"; }
                label { "Node" input name="node" value=(form.node) placeholder="all nodes"; }
                label { "Trace ID" input name="trace" value=(form.trace); }
            }
            p.inline {
                button { "Search" }
                label { input type="checkbox" name="live" value="true" checked[form.live]; " Update live" }
            }
        }
    }
}

fn search_results(results: &LogResults) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th { "Node" } th.number { "Matches" } th.number { "Searched" } th { "Status" } } }
            tbody {
                @for node in &results.nodes {
                    tr {
                        td {
                            code { (node.node) }
                            @if !node.shared_with.is_empty() { span.muted { " with " (node.shared_with.join(", ")) } }
                        }
                        td.number { @if node.responded { (format::count(node.matches)) } }
                        td.number { @if node.responded { (format::size(node.searched_bytes)) } }
                        td { @match &node.warning {
                            None => (format::badge("complete", "good")),
                            Some(warning) if node.responded => { (format::badge("partial", "busy")) " " (warning) },
                            Some(warning) => { (format::badge("no response", "bad")) " " (warning) },
                        } }
                    }
                }
            }
        } }
        h2 { (format::counted(results.matches, "matching line")) }
        @if (results.items.len() as u64) < results.matches {
            p.muted { "Showing the newest " (results.items.len()) "." }
        }
        @if !results.items.is_empty() {
            div.wide { table.log {
                thead { tr { th { "Time" } th { "Node" } th { "Level" } th { "Message" } th { "Trace" } } }
                tbody {
                    @for line in results.items.iter().rev() {
                        tr {
                            td { code { (line.time) } }
                            td { code { (line.node) } }
                            td { (level_badge(line.level)) }
                            td.message title=(line.target) {
                                (line.message)
                                @if !line.fields.is_empty() { " " code.muted { (serde_json::json!(line.fields)) } }
                            }
                            td { @if let Some(trace) = &line.trace {
                                a href={ "logs?level=debug&trace=" (escape(trace)) } {
                                    code { (trace.get(..8).unwrap_or(trace)) }
                                }
                            } }
                        }
                    }
                }
            } }
        }
    }
}

fn worker_lines(lines: &[LogLine]) -> Markup {
    html! {
        h2 { "Recent lines of this worker" }
        div.wide { table.log {
            thead { tr { th { "Time" } th { "Level" } th { "Message" } } }
            tbody {
                @for line in lines {
                    tr {
                        td { (format::ago(line.time_ms)) }
                        td { (level_badge(line.level)) }
                        td.message title=(line.target) { (line.text) }
                    }
                }
            }
        } }
    }
}

fn level_badge(level: Level) -> Markup {
    let class = match level {
        Level::Error => "bad",
        Level::Warn => "busy",
        Level::Info | Level::Debug => "idle",
    };
    format::badge(level.name(), class)
}
