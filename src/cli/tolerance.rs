//! How many machines may fail without losing data or stopping the ledger.

use std::{collections::BTreeMap, net::SocketAddr};

use dml_net::{
    Client,
    view::{LedgerState, LedgerView, NodeView, Paging, Role},
};

use crate::cli::console::counted;

/// The replication factor to assume while no dataset reveals it.
const DEFAULT_FACTOR: usize = 3;

/// Maximum number of voters in a ledger.
const MAX_VOTERS: usize = 7;

/// Describes the failures that the cluster survives, or returns `None` if it does not say.
pub(crate) async fn describe(client: &Client) -> Option<String> {
    let factor = async {
        let dataset = client.datasets(&Paging::newest(1)).await.ok()?.items.pop()?;
        Some(client.routing(&dataset.id.to_string()).await.ok()?.factor as usize)
    };
    let (nodes, ledger, factor) = tokio::join!(client.nodes(), client.ledger(), factor);
    summary(&nodes.ok()?, ledger.ok().as_ref(), factor)
}

fn summary(nodes: &[NodeView], ledger: Option<&LedgerView>, factor: Option<usize>) -> Option<String> {
    let active = Vec::from_iter(nodes.iter().filter(|node| node.role == Role::Db && node.active));
    let replicas = factor.unwrap_or(DEFAULT_FACTOR).min(active.len());
    let is_incomplete = active.iter().any(|node| node.lacks_resources || node.under_replicated > Some(0));
    let data = if is_incomplete { 0 } else { replicas.checked_sub(1)? };
    let voters = ledger.and_then(|ledger| Voters::of(ledger, &active));
    let machines = nodes_per_machine(&active).len();

    let sentence = |total: usize, noun: &str, data: usize, ledger: Option<usize>| {
        let number = |count: usize| if count == 0 { "none".into() } else { count.to_string() };
        let ledger = ledger.map(|count| format!(", and {} without stopping the ledger", number(count)));
        let total = counted(total as u64, noun);
        format!("Of {total}, {} may fail without losing data{}.", number(data), ledger.unwrap_or_default())
    };
    let for_ledger = voters.as_ref().map(|voters| machines_within(&voters.nodes, voters.spare));
    let mut sentences = vec![match machines {
        1 => "All data is on one machine, so no machine may fail.".into(),
        _ => sentence(machines, "machine", machines_within(&active, data), for_ledger),
    }];
    if active.len() > machines {
        sentences.push(sentence(active.len(), "db node", data, voters.map(|voters| voters.spare)));
    }
    let down = nodes.iter().filter(|node| node.role == Role::Db && !node.active).count();
    if down > 0 {
        sentences.push(format!("This leaves out {} that stopped.", counted(down as u64, "db node")));
    }
    if machines == 2 {
        let needed = "The ledger (files, registry, deployments and workflows) needs three machines to survive the loss of one.";
        sentences.push(needed.into());
    }
    if is_incomplete {
        sentences.push("Some resources still lack replicas.".into());
    } else if factor.is_none() && active.len() > 1 {
        sentences.push("This assumes the default replication factor.".into());
    }
    if ledger.is_some_and(|ledger| matches!(ledger.state, LedgerState::NoQuorum | LedgerState::Conflict)) {
        sentences.push("The ledger has stopped already.".into());
    }
    Some(sentences.join(" "))
}

/// The active voters of a ledger that works, or of the one that the first write will create.
struct Voters<'a> {
    nodes: Vec<&'a NodeView>,
    /// The number of those beyond a majority.
    spare: usize,
}

impl<'a> Voters<'a> {
    fn of(ledger: &LedgerView, active: &[&'a NodeView]) -> Option<Self> {
        let mut nodes = active.to_vec();
        if ledger.state == LedgerState::Unused {
            return Some(Self { spare: nodes.len().min(MAX_VOTERS).saturating_sub(1) / 2, nodes });
        }
        let voters = Vec::from_iter(ledger.members.iter().filter(|member| member.is_voter));
        nodes.retain(|node| voters.iter().any(|voter| voter.node == node.id && voter.index.is_some()));
        let spare = nodes.len().saturating_sub(voters.len() / 2 + 1);
        (ledger.state == LedgerState::Ready).then_some(Self { nodes, spare })
    }
}

/// Counts the nodes on each machine, largest first. All loopback addresses, and nodes without one, are one machine.
fn nodes_per_machine(nodes: &[&NodeView]) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        let address = node.address.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
        *counts.entry(address.map(|address| address.ip()).filter(|ip| !ip.is_loopback())).or_insert(0) += 1;
    }
    let mut counts = Vec::from_iter(counts.into_values());
    counts.sort_unstable_by(|a, b| b.cmp(a));
    counts
}

/// Returns how many machines may fail if `spare` of the nodes may, whichever machines those are.
fn machines_within(nodes: &[&NodeView], mut spare: usize) -> usize {
    let is_spared = |count: &usize| spare.checked_sub(*count).map(|left| spare = left).is_some();
    nodes_per_machine(nodes).into_iter().take_while(is_spared).count()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns one db node on each of `hosts`. Host 0 is down.
    fn nodes(hosts: &[u8]) -> Vec<NodeView> {
        let node = |(index, host): (usize, &u8)| {
            json!({
                "id": format!("db-{index}"), "role": "db", "address": format!("192.0.2.{host}:{}", 7301 + index),
                "active": *host > 0, "state": "active", "slots": 0, "busy": 0, "data": 0, "age_ms": 0,
            })
        };
        serde_json::from_value(hosts.iter().enumerate().map(node).collect()).unwrap()
    }

    fn ready(nodes: &[NodeView]) -> LedgerView {
        let voter =
            |node: &NodeView| json!({ "node": node.id, "is_voter": true, "index": node.active.then_some(1) });
        let mut ledger = LedgerView::new(0);
        ledger.state = LedgerState::Ready;
        ledger.members = serde_json::from_value(nodes.iter().map(voter).collect()).unwrap();
        ledger
    }

    #[test]
    fn data_needs_one_replica_and_the_ledger_a_majority() {
        for (hosts, factor, machines, data, ledger) in [
            (&[1, 2][..], 3, 2, "1", "none"),
            (&[1, 2, 3], 3, 3, "2", "1"),
            (&[1, 2, 3], 1, 3, "none", "1"),
            (&[1, 2, 3, 4], 3, 4, "2", "1"),
            (&[1, 2, 3, 4, 5], 3, 5, "2", "2"),
            (&[1, 2, 3, 4, 0], 3, 4, "2", "1"),
            (&[1, 2, 0], 3, 2, "1", "none"),
            (&[1, 1, 2], 3, 2, "1", "none"),
            (&[1, 1, 1, 2, 3], 3, 3, "none", "none"),
        ] {
            let nodes = nodes(hosts);
            let text = summary(&nodes, Some(&ready(&nodes)), Some(factor)).unwrap();
            let expected = format!(
                "Of {machines} machines, {data} may fail without losing data, and {ledger} without stopping the ledger."
            );
            assert!(text.starts_with(&expected), "{hosts:?}: {text}");
            assert_eq!(text.contains("leaves out 1 db node"), hosts.contains(&0), "{text}");
            assert_eq!(text.contains("needs three machines"), machines == 2, "{text}");
        }
    }

    #[test]
    fn nodes_on_one_machine_fail_together() {
        assert_eq!(
            summary(&nodes(&[1, 1, 1]), Some(&LedgerView::new(0)), Some(3)).unwrap(),
            "All data is on one machine, so no machine may fail. Of 3 db nodes, 2 may fail without losing data, and 1 \
             without stopping the ledger."
        );
    }

    #[test]
    fn missing_replicas_and_a_stopped_ledger_promise_nothing() {
        let mut nodes = nodes(&[1, 2, 3]);
        nodes[0].under_replicated = Some(2);
        let mut ledger = ready(&nodes);
        ledger.state = LedgerState::NoQuorum;
        assert_eq!(
            summary(&nodes, Some(&ledger), Some(3)).unwrap(),
            "Of 3 machines, none may fail without losing data. Some resources still lack replicas. The ledger has \
             stopped already."
        );
        assert_eq!(summary(&[], None, None), None);
    }
}
