//! Request and response types for removing old resources.

#[doc(inline)]
pub use dml_core::retention::Protection;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to remove what is old and unused.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PruneRequest {
    /// The least time since the last use: an integer with the unit `s`, `m`, `h` or `d`, such as `90d`.
    pub older_than: String,
    /// Set to list what would be removed, and remove nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Set to prune for all owners instead of only your own. Only administrators may.
    #[serde(default)]
    pub all_owners: bool,
}

impl PruneRequest {
    /// Creates a request to remove the user's own resources of at least this age.
    pub fn new(older_than: impl Into<String>) -> Self {
        Self { older_than: older_than.into(), dry_run: false, all_owners: false }
    }
}

/// What a prune has removed, or would remove.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PruneView {
    /// Set if nothing was removed.
    pub dry_run: bool,
    /// The items. A dry run lists up to 10,000.
    pub items: Vec<PrunedItem>,
    /// The number of items, including those that are not listed.
    pub count: u64,
    /// The size of the datasets and files among them, without replicas.
    pub bytes: u64,
    /// The items that are old enough, but protected.
    pub kept: Vec<KeptItems>,
    /// The number of items that this request did not get to. Repeat it until there are none.
    pub remaining: u64,
}

/// One item of a prune.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrunedItem {
    /// `dataset`, `training`, `study`, `prediction`, `task`, `file`, `experiment`, `tracked run`, `logged model` or `artifact`.
    pub kind: String,
    /// The ID, or a file's `NAME@VERSION`.
    pub id: String,
    /// The latest name of a dataset, training, study or prediction.
    pub name: Option<String>,
    /// The owner or, for a common resource, one that created it.
    pub owner: String,
    /// The size of a dataset or a file.
    pub bytes: Option<u64>,
    /// The time of the last use, in milliseconds since the Unix epoch.
    pub used_ms: u64,
}

/// The items that a prune keeps for one reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptItems {
    /// The reason.
    pub reason: Protection,
    /// The number of items.
    pub count: u64,
}
