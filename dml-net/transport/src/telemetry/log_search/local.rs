//! Searches the log of this process, within limits on time, concurrency and result size.

use std::{
    collections::VecDeque,
    io,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use dml_net_protocol::problem::Problem;

use super::{
    filter::LineFilter,
    scan::{ScanEnd, Scanner},
    view::{LogMatch, LogQuery},
    wire::{MAX_NODE_BYTES, NodeResult, NodeSearch, SEARCH_TIME_LIMIT},
};
use crate::telemetry::logs::{
    LogBuffer,
    journal::{JournalState, Position},
};

const TIMED_OUT: &str = "the search reached its time limit, so the result is partial: use a simpler pattern, or a \
                         shorter period with `since`";
const BUSY: &str = "the node is busy with other searches: try again";
const LINES_LOST: &str = "some lines were deleted before they could be read: follow with a narrower pattern, or raise \
                          the node's --log-size";

/// Searches the log of the node `name`.
pub async fn search(
    logs: Option<&Arc<LogBuffer>>,
    name: &str,
    request: NodeSearch,
) -> Result<NodeResult, Problem> {
    search_within(logs, name, request, SEARCH_TIME_LIMIT).await
}

pub(super) async fn search_within(
    logs: Option<&Arc<LogBuffer>>,
    name: &str,
    request: NodeSearch,
    time_limit: Duration,
) -> Result<NodeResult, Problem> {
    let mut nodes = logs.map(|logs| logs.nodes()).unwrap_or_default();
    nodes.insert(name.into());
    let Some(logs) = logs else {
        return Ok(NodeResult {
            nodes,
            warning: Some("the node does not retain logs".into()),
            ..Default::default()
        });
    };
    let deadline = Instant::now() + time_limit;
    let Ok(Ok(permit)) = tokio::time::timeout(time_limit, logs.search_permits.clone().acquire_owned()).await
    else {
        return Ok(NodeResult { nodes, warning: Some(BUSY.into()), ..Default::default() });
    };
    let journal = logs.journal.clone();
    let searched = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, so neither abandoned requests nor a hung disk can accumulate threads.
        let _permit = permit;
        search_snapshot(&journal.snapshot(), &request, deadline)
    });
    let result =
        searched.await.map_err(|error| Problem::internal(format!("the log search failed: {error}")))??;
    Ok(NodeResult { nodes, ..result })
}

/// Checks a query before it is sent to other nodes.
pub async fn validate(query: &LogQuery) -> Result<(), Problem> {
    let query = query.clone();
    let compiled = tokio::task::spawn_blocking(move || LineFilter::compile(&query).map(drop)).await;
    compiled.map_err(|error| Problem::internal(format!("the log search failed: {error}")))?
}

fn search_snapshot(
    log: &JournalState,
    request: &NodeSearch,
    deadline: Instant,
) -> Result<NodeResult, Problem> {
    let mut filter = LineFilter::compile(&request.query)?;
    let resume_at = filter.cursor.as_ref().and_then(|cursor| cursor.0.get(&log.id).copied());
    if resume_at.is_some() {
        // A line must not age out while a follower catches up.
        filter.since = None;
    }
    let mut scanner = Scanner::new(&filter, deadline);
    let budget =
        LineBudget { lines: request.query.max_lines(), bytes: request.max_bytes.min(MAX_NODE_BYTES) };
    let mut result = match filter.cursor {
        Some(_) => oldest_lines(log, &mut scanner, budget, resume_at),
        None => newest_lines(log, &mut scanner, budget),
    };
    result.searched_bytes = scanner.searched_bytes;
    result.warning = result.warning.or_else(|| storage_warning(log));
    Ok(result)
}

fn storage_warning(log: &JournalState) -> Option<String> {
    match &log.write_error {
        Some(error) => Some(format!("the node cannot write its log files, so lines may be lost: {error}")),
        None if !log.has_files() => {
            Some("the node has no log files, so only its recent lines were searched".into())
        }
        None => None,
    }
}

/// The number and total size of the lines that can still be returned.
#[derive(Clone, Copy)]
struct LineBudget {
    lines: usize,
    bytes: usize,
}

/// Counts all matches, and returns the newest that fit in the budget.
fn newest_lines(log: &JournalState, scanner: &mut Scanner<'_>, mut budget: LineBudget) -> NodeResult {
    let mut result = NodeResult { end: Some((log.id, log.end())), ..Default::default() };
    // Newest segment first: once the budget is spent, matches are only counted, and a timeout loses the oldest.
    for segment in log.segments().rev() {
        let mut kept: VecDeque<(Vec<u8>, Position)> = VecDeque::new();
        let mut kept_bytes = 0;
        let min_lines = usize::from(result.lines.is_empty());
        let is_collecting = budget.lines > 0 && !result.is_truncated;
        let end = scanner.scan(segment, 0, &mut |line, position| {
            result.matches += 1;
            if !is_collecting {
                result.is_truncated = true;
                return ControlFlow::Continue(());
            }
            kept.push_back((line.to_vec(), position));
            kept_bytes += line.len();
            while kept.len() > budget.lines || (kept_bytes > budget.bytes && kept.len() > min_lines) {
                kept_bytes -= kept.pop_front().map_or(0, |(oldest, _)| oldest.len());
                result.is_truncated = true;
            }
            ControlFlow::Continue(())
        });
        budget.lines -= kept.len();
        budget.bytes = budget.bytes.saturating_sub(kept_bytes);
        result.lines.extend(kept.iter().rev().filter_map(|(line, position)| parse(line, *position)));
        match end {
            Ok(ScanEnd::Finished | ScanEnd::Declined(_)) => {}
            Ok(ScanEnd::TimedOut(_)) => {
                result.warning = Some(TIMED_OUT.into());
                break;
            }
            // Rotation has deleted the file since the snapshot.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => result.warning = Some(unreadable(&error)),
        }
    }
    result.lines.reverse();
    result
}

/// Returns the first matches after `resume_at` that fit in the budget. A budget of no lines counts all matches instead.
fn oldest_lines(
    log: &JournalState,
    scanner: &mut Scanner<'_>,
    budget: LineBudget,
    resume_at: Option<Position>,
) -> NodeResult {
    let mut result = NodeResult::default();
    let first = log.segments().next().map_or(log.end(), |(segment, _)| segment.start);
    let mut position = resume_at.unwrap_or(first).min(log.end());
    // If the rest of an earlier run is gone, there is no way to tell whether it had more lines.
    let mut has_gap = position.run < first.run && position.offset > 0;
    let mut bytes = 0;
    for (segment, data) in log.segments() {
        if segment.end() <= position {
            continue;
        }
        let next_offset = if segment.start.run == position.run { position.offset } else { 0 };
        has_gap |= segment.start.offset > next_offset;
        let skip = next_offset.saturating_sub(segment.start.offset);
        let end = scanner.scan((segment, data), skip, &mut |line, position| {
            if budget.lines > 0 {
                bytes += line.len();
                if result.lines.len() == budget.lines || (bytes > budget.bytes && !result.lines.is_empty()) {
                    return ControlFlow::Break(());
                }
                result.lines.extend(parse(line, position));
            }
            result.matches += 1;
            ControlFlow::Continue(())
        });
        position = segment.end();
        match end {
            Ok(ScanEnd::Finished) => {}
            Ok(ScanEnd::Declined(stop) | ScanEnd::TimedOut(stop)) => {
                position = stop;
                result.is_truncated = true;
                break;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => has_gap = true,
            Err(error) => result.warning = Some(unreadable(&error)),
        }
    }
    if has_gap && resume_at.is_some() {
        result.warning = Some(LINES_LOST.into());
    }
    result.end = Some((log.id, position));
    result
}

fn parse(line: &[u8], position: Position) -> Option<(LogMatch, Position)> {
    Some((serde_json::from_slice(line).ok()?, position))
}

fn unreadable(error: &io::Error) -> String {
    format!("a log file cannot be read: {error}")
}
