//! The space that owners use, and their quotas.

use std::collections::BTreeMap;

use dml_core::{Digest, Note, ledger::Quota};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The selection of a [`SpaceView`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[serde(deny_unknown_fields)]
pub struct SpaceQuery {
    /// The only owner to include. By default, an administrator gets all owners, and anyone else their own.
    pub owner: Option<String>,
    /// The number of largest items to list, from 1 to 1,000. The default is 10.
    pub limit: Option<usize>,
}

impl SpaceQuery {
    /// Selects one owner.
    pub fn of_owner(owner: impl Into<String>) -> Self {
        Self { owner: Some(owner.into()), limit: None }
    }
}

/// What takes the space in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SpaceView {
    /// The sum over the selected owners. That over all owners includes the cluster's own data, such as the audit trail.
    pub total: Space,
    /// The space and the limits of each owner. Resources that are common to all count toward `default`.
    pub owners: BTreeMap<String, OwnerSpace>,
    /// The space by type, such as `dataset`, `training`, `prediction`, `file`, `model` (registered) or `run`.
    pub types: BTreeMap<String, Space>,
    /// The space of each workflow's definitions and runs and of what they created, by `OWNER:NAME`.
    pub workflows: BTreeMap<String, Space>,
    /// The largest items, largest first.
    pub largest: Vec<SpaceItem>,
    /// Warnings about quotas.
    pub notes: Vec<Note>,
}

/// The space that some items take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Space {
    /// The number of items. A name with all its versions is one.
    pub items: u64,
    /// The size of their data on the db nodes and in the bucket, without replicas.
    pub bytes: u64,
    /// The size of their metadata in the ledger.
    pub ledger_bytes: u64,
}

/// An owner's space and its limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OwnerSpace {
    /// The space in use.
    pub used: Space,
    /// The limits that an administrator has set.
    pub quota: Quota,
    /// The limit on `ledger_bytes` that applies now.
    pub ledger_share: u64,
}

/// One resource and its space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SpaceItem {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The owner that it counts toward, or empty for the cluster's own data.
    pub owner: String,
    /// Its name, or else the start of its ID.
    pub name: String,
    /// Its ID, if it is a dataset, a training, a study, a prediction or a segment of a stream.
    pub id: Option<Digest>,
    /// The size of its data.
    pub bytes: u64,
    /// The size of its metadata in the ledger.
    pub ledger_bytes: u64,
}
