//! The nodes of the cluster, as the db node that was asked sees them.

use axum::extract::State as Extract;
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
};
use crate::{
    client::Client,
    protocol::view::{NodeView, Role},
};

/// How many nodes are shown at a time.
const NODES: usize = 50;

/// Which part of the nodes.
#[derive(Debug, Default, Deserialize)]
pub(super) struct NodesQuery {
    from: Option<usize>,
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    frame: Layout,
    LenientQuery(part): LenientQuery<NodesQuery>,
) -> PageResult {
    let nodes = client.nodes().await.map_err(frame.error_page())?;
    let from = part.from.unwrap_or(0).min(nodes.len());
    let shown = &nodes[from..nodes.len().min(from + NODES)];
    let main = html! {
        h1 { "Cluster" }
        p.quiet { "As the db node sees it that this worker asked. While a network is split, each side shows its own nodes as active." }
        div #live data-live {
            (warning(&nodes))
            (copies(&nodes))
            (table(shown))
        }
        @if shown.len() < nodes.len() {
            p { "Nodes " (from + 1) " to " (from + shown.len()) " of " (nodes.len()) " "
                @if from > 0 { a.button.plain href={ "cluster?from=" (from.saturating_sub(NODES)) } { "Before" } " " }
                @if from + shown.len() < nodes.len() { a.button.plain href={ "cluster?from=" (from + NODES) } { "Next" } }
            }
        }
    };
    Ok(frame.page("Cluster", main))
}

/// Who does not answer that did, and what that means.
pub(super) fn warning(nodes: &[NodeView]) -> Markup {
    let silent: Vec<&NodeView> =
        nodes.iter().filter(|node| node.role == Role::Db && !node.active && node.state != "left").collect();
    let dbs = nodes.iter().filter(|node| node.role == Role::Db && node.state != "left").count();
    let workers = nodes.iter().any(|node| node.role == Role::Worker && node.active);
    html! {
        @if !silent.is_empty() {
            div.alert role="alert" {
                strong { "No answer from " (silent.len()) " of " (dbs) " db nodes" }
                p { "They are down, or the network is split. Work goes on with those that answer, and all merges when they come back. What was acknowledged is on
                     several nodes, and is lost only with all of them." }
            }
        }
        @if !workers {
            div.alert role="alert" { strong { "No worker takes work" } p { "Trainings wait until one joins: " code { "worker --join ADDRESS" } } }
        }
    }
}

/// Whether everything is kept on as many nodes as it should be.
fn copies(nodes: &[NodeView]) -> Markup {
    let said = || nodes.iter().filter(|node| node.active).filter_map(|node| node.under_replicated);
    let lacking: u64 = said().sum();
    html! {
        @if lacking > 0 {
            p { (format::badge("copies are missing", "busy")) " " (format::counted(lacking, "thing"))
                " of those that db nodes own, being copied to other nodes now." }
        } @else if said().next().is_some() {
            p { (format::badge("copied", "good")) " Everything has as many copies as there can be." }
        }
    }
}

fn table(nodes: &[NodeView]) -> Markup {
    html! {
        table {
            thead { tr { th { "node" } th { "role" } th { "address" } th { "state" } th.number { "load" } th.number { "lacks copies" } th.number { "heard of" } } }
            tbody {
                @for node in nodes {
                    tr {
                        td { code { (node.id.chars().take(24).collect::<String>()) } }
                        td { (match node.role { Role::Db => "db node", Role::Worker => "worker" }) }
                        td { (node.address.as_deref().unwrap_or("in this process")) }
                        td { (format::badge(&node.state, match node.state.as_str() {
                            "active" => "good", "suspected" => "busy", "left" => "idle", _ => "bad" })) }
                        td.number { (match node.role {
                            Role::Db => format::counted(node.data, "thing"),
                            Role::Worker => format!("{} of {} slots", node.busy, node.slots),
                        }) }
                        td.number { @if let Some(lacking) = node.under_replicated { (format::count(lacking)) } }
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
    fn what_lacks_copies_is_told_by_those_that_answer() {
        let node = |id, under_replicated| NodeView {
            under_replicated,
            ..NodeView::db(id, None, Health::Active, 7, Duration::ZERO)
        };
        let told = |nodes: &[NodeView]| (copies(nodes).into_string(), table(nodes).into_string());
        let (copies, table) = told(&[node("a", Some(2)), node("b", Some(1)), node("c", None)]);
        assert!(copies.contains("copies are missing") && copies.contains("3 things"), "{copies}");
        assert!(table.contains("<td class=\"number\">2</td>"), "{table}");
        assert!(told(&[node("a", Some(0))]).0.contains("as many copies as there can be"));
        assert_eq!(told(&[node("a", None)]).0, "", "who said nothing may lack some");
    }
}
