//! The cluster's feature level.

use dml_core::FeatureLevel;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Literal;

/// The feature level of a cluster, and the nodes that hold it back.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[non_exhaustive]
pub struct LevelView {
    /// The level whose features can all be used: the lowest of the active nodes and the ledger.
    pub level: FeatureLevel,
    /// The highest level of any node.
    pub latest: FeatureLevel,
    /// The ledger's level, which never falls. Null if there is no ledger.
    pub ledger: Option<FeatureLevel>,
    /// The nodes that keep `level` below `latest`.
    pub held_back_by: Vec<NodeLevel>,
}

/// A node's feature level.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[non_exhaustive]
pub struct NodeLevel {
    /// The node's ID or, if that is unknown, its address.
    pub node: String,
    /// Its level. Null for a member of the ledger that does not respond.
    pub level: Option<FeatureLevel>,
}
