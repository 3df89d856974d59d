//! `dml logs`: searches and follows the logs of all nodes.

use std::collections::BTreeSet;

use comfy_table::Cell;
use dml_net::{
    ClientError,
    telemetry::log_search::{LogMatch, LogQuery, LogResults, NodeLogReport},
};
use serde_json::json;

use crate::cli::{
    args::LogsArgs,
    connect::Session,
    console::{Console, count, counted, right_aligned, sanitize_json, size},
    error::CliError,
};

pub(crate) async fn run(session: &Session<'_>, options: LogsArgs) -> Result<(), CliError> {
    let mut query = LogQuery::new(options.pattern.unwrap_or_default());
    query.level = options.level;
    query.since = options.since;
    query.nodes = options.node;
    query.trace = options.trace;
    query.count = options.count;
    query.limit = Some(options.limit.into());
    if options.follow {
        return follow(session, query).await;
    }
    let console = session.console;
    let results = session.client.search_logs(&query).await?;
    if console.json || query.count {
        console.show(&results, || count_table(console, &results))?;
    } else {
        print_lines(console, &results)?;
        console.eprint(&summary(&results));
    }
    if !console.json {
        results.nodes.iter().filter_map(warning).for_each(|warning| console.eprint(&warning));
    }
    Ok(())
}

async fn follow(session: &Session<'_>, query: LogQuery) -> Result<(), CliError> {
    if session.connection.is_embedded() {
        return Err(CliError::usage("--follow needs a running cluster").hint("start one with `dml up`"));
    }
    let console = session.console;
    let mut follower = session.client.follow_logs(query);
    let mut has_started = false;
    let mut reported = BTreeSet::new();
    loop {
        let warnings: BTreeSet<String> = match follower.next().await {
            Ok(results) => {
                has_started = true;
                print_lines(console, &results)?;
                results.nodes.iter().filter_map(warning).collect()
            }
            Err(error) if has_started && is_transient(&error) => {
                [format!("warning: {error}; retrying")].into()
            }
            Err(error) => return Err(error.into()),
        };
        // A warning is printed when it appears, not on every poll.
        for warning in warnings.difference(&reported) {
            console.eprint(&if console.json {
                json!({ "detail": warning }).to_string()
            } else {
                warning.clone()
            });
        }
        reported = warnings;
    }
}

fn is_transient(error: &ClientError) -> bool {
    !matches!(error, ClientError::Problem(problem) if problem.status < 500)
}

fn print_lines(console: &Console, results: &LogResults) -> Result<(), CliError> {
    let width = results.nodes.iter().map(|node| node.node.len()).max().unwrap_or_default();
    let format = |line: &LogMatch| match console.json {
        true => sanitize_json(&json!(line).to_string()),
        false => format_line(line, width),
    };
    let lines: Vec<String> = results.items.iter().map(format).collect();
    if lines.is_empty() { Ok(()) } else { console.text(&lines.join("\n")) }
}

/// Formats a line. Its fields appear as in the log file, so that they can be copied into a pattern.
fn format_line(line: &LogMatch, node_width: usize) -> String {
    let LogMatch { time, node, message, .. } = line;
    let level = line.level.name().to_uppercase();
    let mut text = format!("{time} {node:node_width$} {level:5} {message}");
    if !line.fields.is_empty() {
        text += &format!(" {}", json!(line.fields));
    }
    if let Some(trace) = &line.trace {
        text += &format!(" trace={trace}");
    }
    // A message must not be able to pose as another line, or to switch on bold text.
    text.replace('\n', "\\n").replace('\u{1b}', "\\u{1b}")
}

fn count_table(console: &Console, results: &LogResults) -> String {
    let mut table = console.table(&["node", "address", "matches", "searched"]);
    for node in &results.nodes {
        let names: Vec<&str> =
            [&node.node].into_iter().chain(&node.shared_with).map(String::as_str).collect();
        let if_responded = |text: String| right_aligned(if node.responded { text } else { "-".into() });
        table.add_row([
            Cell::new(names.join(", ")),
            Cell::new(node.address.as_deref().unwrap_or("-")),
            if_responded(count(node.matches)),
            if_responded(size(node.searched_bytes)),
        ]);
    }
    let searched = size(results.nodes.iter().map(|node| node.searched_bytes).sum());
    table.add_row([
        Cell::new("total"),
        Cell::new(""),
        right_aligned(count(results.matches)),
        right_aligned(searched),
    ]);
    table.to_string()
}

/// Returns the number of matches, in total and on each node that has any.
fn summary(results: &LogResults) -> String {
    let mut text = counted(results.matches, "matching line");
    let nodes = results.nodes.iter().filter(|node| node.matches > 0);
    let counts: Vec<String> = nodes.map(|node| format!("{} on {}", count(node.matches), node.node)).collect();
    if !counts.is_empty() {
        text += &format!(": {}", counts.join(", "));
    }
    let shown = results.items.len() as u64;
    if shown < results.matches {
        text += &format!("\nshowing the newest {}: narrow the search, or raise --limit", count(shown));
    }
    text
}

fn warning(node: &NodeLogReport) -> Option<String> {
    let outcome = if node.responded { "may be incomplete" } else { "was not searched" };
    Some(format!("warning: the log of {} {outcome}: {}", node.node, node.warning.as_ref()?))
}
