//! Rebalancing: planning which replicas to move or trim, from the inventories of all nodes.
//!
//! A plan is only advice. Each node carries out its part by [handoffs](super::handoff), which keep the replication
//! factor even if the plan is stale or another one contradicts it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::Node;
use crate::{id::Digest, member::NodeId, sort::SharedSort};

/// The maximum number of resources in an inventory. Further ones are left to later plans.
const MAX_INVENTORY: usize = 10_000;

/// The weight of a resource in addition to its stated size, so that resources without one are spread too.
const BASE_WEIGHT: u64 = 16 << 10;

/// Replicas move only between nodes whose loads differ by more than the mean load divided by this.
const TOLERANCE_DIVISOR: u64 = 20;

/// The maximum number of passes over the resources in one plan.
const MAX_PASSES: usize = 8;

/// A node's load, and those of its own resources that may move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inventory {
    /// The number of bytes that the node can receive. The runtime lowers it to the free disk space.
    pub free: u64,
    /// Unset if the node's disk is full or the node is draining.
    is_writable: bool,
    /// The total weight of its replicas.
    load: u64,
    resources: Vec<Placement>,
}

/// The replicas of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Placement {
    root: Digest,
    weight: u64,
    factor: u32,
    holders: BTreeSet<NodeId>,
}

/// An instruction to drop a replica once other nodes hold the resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    pub(crate) root: Digest,
    pub(crate) keepers: BTreeSet<NodeId>,
}

impl Node {
    /// Returns this node's input to [`plan_rebalance`]. This scans all resources.
    pub fn inventory(&self) -> Inventory {
        let weight = |root: &Digest| self.catalog.bytes(root).saturating_add(BASE_WEIGHT);
        let live = || self.catalog.roots().filter(|root| self.catalog.body(root).is_some());
        let movable = live().filter(|root| self.owned.contains(root) && !self.has_work(root));
        let placement = |root| Placement {
            root,
            weight: weight(&root),
            factor: self.replication_factor(&root).max(1),
            holders: self.active_holders(&root).into_iter().collect(),
        };
        let mut resources: Vec<Placement> = movable.map(placement).collect();
        // Surplus replicas come first, then the resources whose move has the most effect.
        resources
            .shared_sort_by_key(|it| (it.holders.len() <= it.factor as usize, Reverse(it.weight), it.root));
        resources.truncate(MAX_INVENTORY);
        let load = live().map(|root| weight(&root)).fold(0, u64::saturating_add);
        Inventory { free: u64::MAX, is_writable: !self.declines_writes(), load, resources }
    }

    /// Starts this node's part of a plan. Moves that turn out to be unsafe or impossible are skipped. Call
    /// [`Self::act`] afterwards.
    pub fn start_moves(&mut self, moves: Vec<ReplicaMove>) {
        if self.is_draining() {
            return;
        }
        for ReplicaMove { root, keepers } in moves {
            if self.catalog.body(&root).is_some() {
                self.handoffs.enqueue(root, Some(keepers));
            }
        }
    }

    /// Abandons the moves of a rebalance.
    pub fn cancel_moves(&mut self) {
        if !self.is_draining() {
            self.handoffs.cancel_all();
        }
    }
}

/// Returns the moves for each node that trim surplus replicas and even out the loads. It is empty if the cluster is
/// balanced.
///
/// The planner is greedy, and takes the largest resources first. Each move narrows the gap between two nodes, so
/// repeated plans end with an empty one.
pub fn plan_rebalance(mut nodes: BTreeMap<NodeId, Inventory>) -> BTreeMap<NodeId, Vec<ReplicaMove>> {
    let listed = nodes.values_mut().flat_map(|node| core::mem::take(&mut node.resources));
    let mut before: Vec<Placement> = listed.collect();
    before.shared_sort_by_key(|resource| (Reverse(resource.weight), resource.root));
    // Two nodes may both believe that they own a resource.
    before.dedup_by_key(|resource| resource.root);
    for resource in &mut before {
        resource.holders.retain(|id| nodes.contains_key(id));
    }
    // Missing replicas are left to the owner's repair.
    before.retain(|resource| resource.holders.len() >= resource.factor as usize);

    let mut after = before.clone();
    for resource in &mut after {
        while resource.holders.len() > resource.factor as usize
            && let Some(source) = heaviest_holder(&nodes, resource)
        {
            unassign(&mut nodes, resource, source);
        }
    }
    let total = nodes.values().map(|node| node.load).fold(0, u64::saturating_add);
    let tolerance = total / nodes.len().max(1) as u64 / TOLERANCE_DIVISOR;
    for _ in 0..MAX_PASSES {
        let mut has_moved = false;
        for resource in &mut after {
            has_moved |= move_one_replica(&mut nodes, resource, tolerance);
        }
        if !has_moved {
            break;
        }
    }

    let mut plan: BTreeMap<NodeId, Vec<ReplicaMove>> = BTreeMap::new();
    for (before, after) in before.iter().zip(&after) {
        // A keeper with a full disk could not confirm the handoff.
        if after.holders.iter().all(|id| nodes[id].is_writable) {
            for source in before.holders.difference(&after.holders) {
                plan.entry(*source)
                    .or_default()
                    .push(ReplicaMove { root: after.root, keepers: after.holders.clone() });
            }
        }
    }
    plan
}

/// Returns the holder that should give up its replica first: an unwritable one, or the one with the highest load.
fn heaviest_holder(nodes: &BTreeMap<NodeId, Inventory>, resource: &Placement) -> Option<NodeId> {
    resource.holders.iter().copied().max_by_key(|id| (!nodes[id].is_writable, nodes[id].load))
}

fn unassign(nodes: &mut BTreeMap<NodeId, Inventory>, resource: &mut Placement, source: NodeId) {
    resource.holders.remove(&source);
    nodes.entry(source).and_modify(|node| node.load = node.load.saturating_sub(resource.weight));
}

/// Reassigns a replica to the least loaded node that can take it. Returns `false` if that would not help.
fn move_one_replica(
    nodes: &mut BTreeMap<NodeId, Inventory>,
    resource: &mut Placement,
    tolerance: u64,
) -> bool {
    let Some(source) = heaviest_holder(nodes, resource) else { return false };
    let source_load = nodes[&source].load;
    let targets = nodes.iter_mut().filter(|(id, node)| {
        node.is_writable && node.free >= resource.weight && !resource.holders.contains(id)
    });
    let Some((id, target)) = targets.min_by_key(|(_, node)| node.load) else { return false };
    if source_load.saturating_sub(target.load) <= resource.weight.max(tolerance) {
        return false;
    }
    target.load += resource.weight;
    target.free -= resource.weight;
    resource.holders.insert(*id);
    unassign(nodes, resource, source);
    true
}
