//! Merges the results of several nodes by time.

use std::collections::BTreeSet;

use dml_net_protocol::view::Role;

use super::{
    cursor::{LogCursor, MAX_LOGS},
    view::{LogQuery, LogResults, NodeLogReport},
    wire::{NodeResult, SearchTarget},
};

/// A node's result, or the reason that there is none.
pub type NodeOutcome = (SearchTarget, Result<NodeResult, String>);

/// The place of a line in the merged order: its time, the index of its node, and its index in that node's result.
type MergeKey = (String, usize, usize);

/// Merges the outcomes of a valid query.
pub fn merge(query: &LogQuery, outcomes: Vec<NodeOutcome>) -> LogResults {
    let (responses, mut nodes) = deduplicate(outcomes);
    let is_forward = query.cursor.is_some();
    let (mut keys, boundaries) = merge_keys(&responses, is_forward);
    let available = keys.len();
    // A truncated result says nothing about the time beyond its boundary. Lines of other nodes from that time are held
    // back, so that the merged lines have no holes.
    if is_forward {
        let boundary = boundaries.iter().min();
        keys.retain(|key| boundary.is_none_or(|boundary| key <= boundary));
        keys.truncate(query.max_lines());
    } else {
        let boundary = boundaries.iter().max();
        keys.retain(|key| boundary.is_none_or(|boundary| key >= boundary));
        keys.drain(..keys.len().saturating_sub(query.max_lines()));
    }
    let mut items = Vec::with_capacity(keys.len());
    let mut taken = vec![0; responses.len()];
    for (_, node, index) in &keys {
        let (target, result) = &responses[*node];
        let mut line = result.lines[*index].0.clone();
        line.node = target.name.clone();
        items.push(line);
        taken[*node] += 1;
    }
    let more =
        is_forward && (keys.len() < available || responses.iter().any(|(_, result)| result.is_truncated));

    let mut cursor = query.cursor.as_deref().and_then(|text| LogCursor::parse(text).ok()).unwrap_or_default();
    let mut current_logs = BTreeSet::new();
    for ((target, mut result), taken) in responses.into_iter().zip(taken) {
        if let Some((log, mut end)) = result.end {
            if is_forward && let Some((_, held_back)) = result.lines.get(taken) {
                end = *held_back;
                result.matches = taken as u64;
            }
            cursor.0.insert(log, end);
            current_logs.insert(log);
        }
        result.nodes.remove(&target.name);
        nodes.push(NodeLogReport {
            shared_with: result.nodes.into_iter().collect(),
            responded: true,
            matches: result.matches,
            searched_bytes: result.searched_bytes,
            ..report(target, result.warning)
        });
    }
    // The positions of absent nodes are kept for their return, as long as there is space.
    if cursor.0.len() > MAX_LOGS {
        cursor.0.retain(|log, _| current_logs.contains(log));
    }
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    let matches = nodes.iter().map(|node| node.matches).sum();
    LogResults { items, matches, nodes, more, cursor: cursor.to_string() }
}

/// Returns one response per process, and a report for each node whose log is in none of them.
fn deduplicate(outcomes: Vec<NodeOutcome>) -> (Vec<(SearchTarget, NodeResult)>, Vec<NodeLogReport>) {
    let mut covered = BTreeSet::new();
    let mut responses = Vec::new();
    let mut failures = Vec::new();
    for (target, outcome) in outcomes {
        match outcome {
            Ok(_) if covered.contains(&target.name) => {}
            Ok(result) => {
                covered.extend(result.nodes.iter().cloned());
                responses.push((target, result));
            }
            Err(reason) => failures.push((target, reason)),
        }
    }
    // A restarted worker has a new name, and serves its predecessor's log at the same address.
    let has_successor = |target: &SearchTarget| {
        let is_successor =
            |other: &SearchTarget| other.role == Role::Worker && other.address == target.address;
        target.role == Role::Worker
            && target.address.is_some()
            && responses.iter().any(|(other, _)| is_successor(other))
    };
    failures.retain(|(target, _)| !covered.contains(&target.name) && !has_successor(target));
    let reports = failures.into_iter().map(|(target, reason)| report(target, Some(reason))).collect();
    (responses, reports)
}

/// Returns the sorted keys of all lines, and for each truncated result the key of the line at which it was cut.
fn merge_keys(responses: &[(SearchTarget, NodeResult)], is_forward: bool) -> (Vec<MergeKey>, Vec<MergeKey>) {
    let mut keys = Vec::new();
    let mut boundaries = Vec::new();
    for (node, (_, result)) in responses.iter().enumerate() {
        let first = keys.len();
        // The running maximum keeps a node's lines in order even if its clock was set back.
        let mut latest = "";
        for (index, (line, _)) in result.lines.iter().enumerate() {
            latest = latest.max(line.time.as_str());
            keys.push((latest.to_string(), node, index));
        }
        let boundary = if is_forward { keys[first..].last() } else { keys.get(first) };
        boundaries.extend(boundary.filter(|_| result.is_truncated).cloned());
    }
    keys.sort_unstable();
    (keys, boundaries)
}

fn report(target: SearchTarget, warning: Option<String>) -> NodeLogReport {
    NodeLogReport {
        node: target.name,
        role: target.role,
        address: target.address.map(|address| address.to_string()),
        shared_with: Vec::new(),
        responded: false,
        matches: 0,
        searched_bytes: 0,
        warning,
    }
}
