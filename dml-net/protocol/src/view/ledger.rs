//! Types for the ledger's state, and those that files and registered models share.

use dml_core::ledger::Item;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of the ledger, which orders the changes to files and registered models.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LedgerView {
    /// The overall state.
    pub state: LedgerState,
    /// The ledger's ID, once it exists. A recovery changes it.
    pub id: Option<String>,
    /// The db node that leads it.
    pub leader: Option<String>,
    /// The Raft term, which each election increments.
    pub term: u64,
    /// The index of the last applied log entry.
    pub index: u64,
    /// The number of names of all owners.
    pub names: u64,
    /// The estimated memory of all names and versions, in bytes.
    pub bytes: u64,
    /// The limit on `bytes`.
    pub quota: u64,
    /// The version of the ledger's stored format. Absent if there is no ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// The replicas.
    pub members: Vec<LedgerMember>,
    /// The other ledgers on active db nodes. Writes fail until only one remains.
    pub conflicts: Vec<LedgerSummary>,
}

impl LedgerView {
    /// Returns the state of a cluster that has no ledger.
    #[doc(hidden)]
    pub fn new(quota: u64) -> Self {
        Self {
            state: LedgerState::Unused,
            id: None,
            leader: None,
            level: None,
            term: 0,
            index: 0,
            names: 0,
            bytes: 0,
            quota,
            members: Vec::new(),
            conflicts: Vec::new(),
        }
    }
}

/// The availability of the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LedgerState {
    /// No active db node has a ledger. The first write creates it.
    Unused,
    /// It has a leader and a majority.
    Ready,
    /// It has no leader or no majority. Only stale reads work.
    NoQuorum,
    /// The active db nodes have more than one ledger.
    Conflict,
}

impl LedgerState {
    /// Returns the name to display.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unused => "unused",
            Self::Ready => "ready",
            Self::NoQuorum => "no quorum",
            Self::Conflict => "conflict",
        }
    }
}

/// A replica of the ledger.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LedgerMember {
    /// The db node on which it runs.
    pub node: String,
    /// True for a voter, and false for a learner.
    pub is_voter: bool,
    /// The index of the last entry that it has applied. Null if it did not respond.
    pub index: Option<u64>,
}

/// Another ledger in the same cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LedgerSummary {
    /// Its ID.
    pub id: String,
    /// The index of its last applied log entry.
    pub index: u64,
    /// The number of names in it.
    pub names: u64,
    /// The active db nodes that have it.
    pub nodes: Vec<String>,
}

/// A request to recover the ledger on the active db nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecovery {
    /// The ID of the ledger to keep if there are several. The others are discarded with their names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

/// The version that a write created or selected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamedVersion {
    /// The name, preceded by `OWNER:` if it belongs to another owner.
    pub name: String,
    /// The version number.
    pub version: u64,
    /// Warnings about a registered model, or about the deployments that follow a moved alias. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<dml_core::Note>,
    /// The deployments that are to serve the version, because they follow the moved alias. The move takes effect with
    /// their rollouts. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<String>,
}

/// Formats the version as `NAME@VERSION`.
impl std::fmt::Display for NamedVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", self.name, self.version)
    }
}

/// The selection and paging of a list of names or versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NameQuery {
    /// The start of the names. `OWNER:` or `OWNER:PREFIX` selects one owner's names.
    pub prefix: Option<String>,
    /// True to include deleted files.
    pub deleted: bool,
    /// True to include, for an administrator, the names that other owners have not shared.
    pub all_owners: bool,
    /// A db node, to list every version of a file that it stores.
    pub node: Option<String>,
    /// True to accept the answer of any db node, which works without a majority but may be out of date.
    pub stale: bool,
    /// The maximum number of items, from 1 to 1000. Defaults to 50.
    pub limit: Option<usize>,
    /// The [`next_cursor`](super::Page::next_cursor) of the previous page.
    pub cursor: Option<String>,
}

/// Formats the parameters as a query string, including the leading `?` if there are any.
impl std::fmt::Display for NameQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let texts =
            [("prefix", &self.prefix), ("node", &self.node), ("limit", &limit), ("cursor", &self.cursor)];
        let flags = [("deleted", self.deleted), ("all_owners", self.all_owners), ("stale", self.stale)];
        let texts = texts.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?)));
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name, "true"));
        f.write_str(&crate::routes::query(texts.chain(flags)))
    }
}

/// One version in a backup, with everything that is needed to restore it except its content.
pub type BackupItem = Item;
