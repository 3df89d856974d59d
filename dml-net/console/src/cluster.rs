//! The cluster page: node states as reported by one db node, with the resource usage of each node.

use axum::extract::Extension;
use dml_core::Scope;
use dml_net_client::Client;
use dml_net_protocol::view::{NodeUsage, NodeView, Role};
use maud::{Markup, html};

use crate::{
    format,
    layout::{Layout, PageResult},
    ledger,
    list::ListQuery,
    machines,
    pager::Pager,
    usage,
};

/// Number of nodes per page.
const PAGE_SIZE: usize = 50;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let nodes = client.nodes().await.map_err(layout.error_page())?;
    let pager = Pager::new(&query, PAGE_SIZE, nodes.len());
    let shown = &nodes[pager.range()];
    let names: Vec<&str> = shown.iter().map(|node| node.id.as_str()).collect();
    let (usage, ledger, machines, user) =
        tokio::join!(client.usage(&names), ledger::fetch(&client), client.machines(), client.whoami());
    let is_admin = user.is_ok_and(|user| user.scope == Scope::Admin);
    // The page matters most when no db node responds.
    let usage = usage.unwrap_or_default();
    let machines = machines.unwrap_or_default();
    let main = html! {
        h1 { "Cluster" }
        (machines::section(&machines, is_admin))
        h2 { "Nodes" }
        p.muted { "Cluster state as reported by one db node. During a network partition, each side shows only its own nodes as active." }
        div #live data-live {
            (alerts(&nodes))
            @if let Ok(ledger) = &ledger { (ledger::alert(ledger)) }
            (replication_status(&nodes))
            (table(shown, &usage))
            (pager.render("cluster", "Nodes"))
            p.muted { "The charts cover the last " (format::span(usage::window_ms(&usage) / 1000)) ". CPU and memory are those of a node's process. "
                "Memory is scaled to its peak. The disk is that of a db node's data, or of a worker's temporary files." }
        }
        div #ledger data-live { (ledger::section(&ledger)) }
        (ledger::raft_details(&ledger))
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

fn table(nodes: &[NodeView], usage: &[NodeUsage]) -> Markup {
    let window_ms = usage::window_ms(usage);
    html! {
        div.wide tabindex="0" { table.nodes.full {
            thead { tr { th { "Node" } th { "Status" } th { "CPU" } th { "Memory" } th { "Disk" } th { "Load" } } }
            tbody {
                @for node in nodes {
                    tr {
                        td { code title=(node.id) { (node.id.chars().take(24).collect::<String>()) }
                            small { (match node.role { Role::Db => "db node", Role::Worker => "worker" }) ", " (node.address.as_deref().unwrap_or("in-process")) }
                            @for label in node.resources.iter().flat_map(|worker| &worker.labels) { (format::badge(label, "idle")) " " }
                        }
                        td { (format::badge(&node.state, match node.state.as_str() {
                                "active" => "good", "suspected" => "busy", "left" => "idle", _ => "bad" }))
                            small { "seen " @if node.age_ms < 1000 { "now" } @else { (format::span(node.age_ms / 1000)) " ago" } }
                        }
                        (usage::cells(usage.iter().find(|usage| usage.node == node.id), window_ms))
                        td { (load(node)) }
                    }
                }
            }
        } }
    }
}

fn load(node: &NodeView) -> Markup {
    html! {
        @match node.role {
            Role::Db => (format::counted(node.data, "resource")),
            Role::Worker => { (node.busy) " of " (format::counted(node.slots.into(), "slot")) }
        }
        @if let Some(count) = node.under_replicated.filter(|count| *count > 0) { small { (format::count(count)) " under-replicated" } }
        @if let Some(worker) = &node.resources { small { (format::size(worker.free_memory)) " free for work units" } }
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
        let render =
            |nodes: &[NodeView]| (replication_status(nodes).into_string(), table(nodes, &[]).into_string());
        let (status, table) = render(&[node("a", Some(2)), node("b", Some(1)), node("c", None)]);
        assert!(status.contains("under-replicated") && status.contains("3 resources"), "{status}");
        assert!(table.contains("2 under-replicated"), "{table}");
        assert!(render(&[node("a", Some(0))]).0.contains("fully replicated"));
        assert_eq!(render(&[node("a", None)]).0, "", "a node that did not report may have missing replicas");
    }
}
