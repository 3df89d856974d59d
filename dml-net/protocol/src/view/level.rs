//! The cluster's feature level.

use dml_core::ledger::FORMAT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The feature level of a cluster. All its nodes run one release, so it is a constant.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LevelView {
    /// The level.
    pub level: u32,
    /// The same as `level`.
    pub latest: u32,
    /// The same as `level`.
    pub ledger: Option<u32>,
    /// Always empty.
    pub held_back_by: Vec<NodeLevel>,
}

impl LevelView {
    /// The level of every cluster of this release.
    pub const CURRENT: Self =
        Self { level: FORMAT, latest: FORMAT, ledger: Some(FORMAT), held_back_by: Vec::new() };
}

/// A node's feature level.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeLevel {
    /// The node's ID.
    pub node: String,
    /// Its level.
    pub level: Option<u32>,
}
