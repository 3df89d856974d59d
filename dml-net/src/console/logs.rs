//! The logs page: recent log lines of the worker that serves it.

use axum::extract::State as Extract;
use maud::html;
use serde::Deserialize;

use super::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
};
use crate::{client::Client, telemetry::logs::Level};

/// Maximum number of lines shown.
const MAX_LINES: usize = 200;

/// The minimum log level to show.
#[derive(Debug, Default, Deserialize)]
pub(super) struct LogsQuery {
    level: Option<Level>,
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<LogsQuery>,
) -> PageResult {
    let level = query.level.unwrap_or(Level::Info);
    let lines = client.logs(level, MAX_LINES).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Logs" }
        p.muted { "Recent logs of the process that serves this page, newest first. Each node has its own logs and writes them to stderr." }
        div.actions {
            @for other in Level::ALL {
                a.button.secondary href={ "logs?level=" (other.name()) } aria-current=[(other == level).then_some("true")] {
                    (other.name()) @if other != Level::Error { " and above" }
                }
            }
        }
        div #live data-live {
            @if lines.is_empty() {
                p.muted { "No log entries at this level, or this process does not retain logs." }
            } @else {
                div.wide { table {
                    thead { tr { th { "Time" } th { "Level" } th { "Source" } th { "Message" } } }
                    tbody {
                        @for line in &lines {
                            tr {
                                td { (format::ago(line.time_ms)) }
                                td { (format::badge(line.level.name(), match line.level {
                                    Level::Error => "bad", Level::Warn => "busy", Level::Info | Level::Debug => "idle" })) }
                                td { code { (line.target) } }
                                td { (line.text) }
                            }
                        }
                    }
                } }
            }
        }
    };
    Ok(layout.page("Logs", main))
}
