//! The cluster page: node states as reported by one db node.

use axum::extract::State as Extract;
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
    ledger,
};
use crate::{
    client::Client,
    protocol::view::{NodeDetails, NodeView, Role},
};

/// Number of nodes per page.
const PAGE_SIZE: usize = 50;

/// The offset of the first node to show.
#[derive(Debug, Default, Deserialize)]
pub(super) struct NodesQuery {
    from: Option<usize>,
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<NodesQuery>,
) -> PageResult {
    let (details, ledger) = tokio::join!(client.node_details(), ledger::fetch(&client));
    let details = details.map_err(layout.error_page())?;
    let nodes: Vec<NodeView> = details.iter().map(|details| details.node.clone()).collect();
    let from = query.from.unwrap_or(0).min(nodes.len());
    let shown = &details[from..nodes.len().min(from + PAGE_SIZE)];
    let main = html! {
        h1 { "Cluster" }
        p.muted { "Cluster state as reported by one db node. During a network partition, each side shows only its own nodes as active." }
        div #live data-live {
            (alerts(&nodes))
            @if let Ok(ledger) = &ledger { (ledger::alert(ledger)) }
            (replication_status(&nodes))
            (table(shown))
        }
        @if shown.len() < nodes.len() {
            p { "Nodes " (from + 1) " to " (from + shown.len()) " of " (nodes.len()) " "
                @if from > 0 { a.button.secondary href={ "cluster?from=" (from.saturating_sub(PAGE_SIZE)) } { "Previous" } " " }
                @if from + shown.len() < nodes.len() { a.button.secondary href={ "cluster?from=" (from + PAGE_SIZE) } { "Next" } }
            }
        }
        div #ledger data-live { (ledger::section(&ledger)) }
    };
    Ok(layout.page("Cluster", main))
}

/// Renders alerts for unreachable db nodes and for a cluster without active workers.
pub(super) fn alerts(nodes: &[NodeView]) -> Markup {
    let unreachable: Vec<&NodeView> =
        nodes.iter().filter(|node| node.role == Role::Db && !node.active && node.state != "left").collect();
    let dbs = nodes.iter().filter(|node| node.role == Role::Db && node.state != "left").count();
    let has_workers = nodes.iter().any(|node| node.role == Role::Worker && node.active);
    html! {
        @if !unreachable.is_empty() {
            div.alert role="alert" {
                strong { (unreachable.len()) " of " (dbs) " db nodes unreachable" }
                p { "The nodes are down or the network is partitioned. Work continues on the reachable nodes, and replicas merge when the others return.
                     Acknowledged writes are replicated, and are lost only if every replica is lost." }
            }
        }
        @if !has_workers {
            div.alert role="alert" { strong { "No active workers" } p { "Trainings stay queued until a worker joins: " code { "worker --join ADDRESS" } } }
        }
    }
}

/// Renders the replication status, or nothing if no active db node reported it.
fn replication_status(nodes: &[NodeView]) -> Markup {
    let reported = || nodes.iter().filter(|node| node.active).filter_map(|node| node.under_replicated);
    let under_replicated: u64 = reported().sum();
    html! {
        @if under_replicated > 0 {
            p { (format::badge("under-replicated", "busy")) " " (format::counted(under_replicated, "resource"))
                " with missing replicas. Replication is in progress." }
        } @else if reported().next().is_some() {
            p { (format::badge("replicated", "good")) " All resources are fully replicated across the available db nodes." }
        }
    }
}

fn table(nodes: &[NodeDetails]) -> Markup {
    html! {
        table {
            thead { tr { th { "Node" } th { "Role" } th { "Address" } th { "Status" } th.number { "Load" } th.number { "Free memory" } th { "Labels" } th.number { "Under-replicated" } th.number { "Last seen" } } }
            tbody {
                @for node in nodes {
                    tr {
                        td { code { (node.id.chars().take(24).collect::<String>()) } }
                        td { (match node.role { Role::Db => "db node", Role::Worker => "worker" }) }
                        td { (node.address.as_deref().unwrap_or("in-process")) }
                        td { (format::badge(&node.state, match node.state.as_str() {
                            "active" => "good", "suspected" => "busy", "left" => "idle", _ => "bad" })) }
                        td.number { (match node.role {
                            Role::Db => format::counted(node.data, "resource"),
                            Role::Worker => format!("{} of {} slots", node.busy, node.slots),
                        }) }
                        td.number { @if let Some(worker) = &node.resources { (format::size(worker.free_memory)) " of " (format::size(worker.memory)) } }
                        td { @for label in node.resources.iter().flat_map(|worker| &worker.labels) { code { (label) } " " } }
                        td.number { @if let Some(under_replicated) = node.under_replicated { (format::count(under_replicated)) } }
                        td.number { (if node.age_ms < 1000 { "now".into() } else { format!("{} ago", format::span(node.age_ms / 1000)) }) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dml_core::swim::Health;

    use super::*;

    #[test]
    fn replication_status_sums_the_nodes_that_report_it() {
        let node = |id, under_replicated| NodeView {
            under_replicated,
            ..NodeView::db(id, None, Health::Active, 7, Duration::ZERO)
        };
        let render = |nodes: &[NodeView]| {
            let details: Vec<NodeDetails> = nodes.iter().cloned().map(Into::into).collect();
            (replication_status(nodes).into_string(), table(&details).into_string())
        };
        let (status, table) = render(&[node("a", Some(2)), node("b", Some(1)), node("c", None)]);
        assert!(status.contains("under-replicated") && status.contains("3 resources"), "{status}");
        assert!(table.contains("<td class=\"number\">2</td>"), "{table}");
        assert!(render(&[node("a", Some(0))]).0.contains("fully replicated"));
        assert_eq!(render(&[node("a", None)]).0, "", "a node that did not report may have missing replicas");
    }
}
