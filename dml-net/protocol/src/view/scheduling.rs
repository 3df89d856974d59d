//! Types that state the resources of workers and the requirements of jobs.

use std::ops::Deref;

use dml_core::{
    Requirements, WorkerResources,
    node::{Extended, Response},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NodeView, RoutingView};
use crate::Literal;

/// A node of the cluster, with its resources if it is a worker.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NodeView")]
#[non_exhaustive]
pub struct NodeDetails {
    /// The node.
    #[serde(flatten)]
    pub node: NodeView,
    /// The labels, slots and memory of an active worker. Absent if the node did not report them.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub resources: Option<WorkerResources>,
    /// Set if a db node's disk takes more than a second for a small write. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub slow_disk: bool,
    /// Set if the responding db node cannot reach any holder of some resource, or cannot rule that out. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub lacks_resources: bool,
    /// Set with `lacks_resources` if the audit trail and the prediction logs are complete all the same. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub has_all_logs: bool,
}

impl NodeDetails {
    /// Returns the workers in a db node's response, or `None` if it is not a list of workers.
    #[doc(hidden)]
    pub fn workers(response: Extended<Response>) -> Option<Vec<Self>> {
        let Response::Workers(workers) = response.value else { return None };
        let mut reports = response.extension.workers;
        let details = workers.into_iter().map(NodeView::worker).map(|mut node| {
            let resources = reports.remove(&node.id).filter(|_| node.active).map(|(resources, _)| resources);
            if let Some(resources) = &resources {
                // The leases include work granted since the report. The report includes cancelled work that has
                // no lease but is still computing.
                node.busy = node.busy.max(resources.busy).min(resources.slots);
            }
            Self { resources, ..Self::from(node) }
        });
        Some(details.collect())
    }
}

impl From<NodeView> for NodeDetails {
    fn from(node: NodeView) -> Self {
        Self { node, resources: None, slow_disk: false, lacks_resources: false, has_all_logs: false }
    }
}

impl Deref for NodeDetails {
    type Target = NodeView;

    fn deref(&self) -> &NodeView {
        &self.node
    }
}

/// The replicas, owner and leases of a resource, and the requirements of its waiting jobs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[schemars(rename = "RoutingView")]
#[non_exhaustive]
pub struct RoutingDetails {
    /// The replicas, owner and leases.
    #[serde(flatten)]
    pub routing: RoutingView,
    /// The distinct requirements of the unfinished jobs that no worker is running. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub waiting: Vec<Requirements>,
}

impl Deref for RoutingDetails {
    type Target = RoutingView;

    fn deref(&self) -> &RoutingView {
        &self.routing
    }
}
