//! Request and response types for versioned files.

use dml_core::{
    Digest,
    ledger::{Annotations, Item},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::HolderView;

/// A version of a file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileView {
    /// The name, preceded by `OWNER:` if it belongs to another owner.
    pub name: String,
    /// The owner.
    pub owner: String,
    /// The version number, from 1.
    pub version: u64,
    /// True if this version marks a deletion.
    pub deleted: bool,
    /// The size in bytes.
    pub bytes: u64,
    /// The BLAKE3 digest of the content. Null for a deletion.
    pub digest: Option<Digest>,
    /// The label of the token, or the name of the certificate, that created this version.
    pub author: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The other owners who may read the file. `*` stands for all. Shown only to the file's owner.
    pub readers: Vec<String>,
    /// The user's description and tags. Absent if there are none.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
}

impl FileView {
    /// Describes a version to the owner `own`.
    #[doc(hidden)]
    pub fn new(item: Item, own: &str) -> Self {
        let content = item.version.content;
        Self {
            name: item.key.relative_to(own),
            owner: item.key.owner().into(),
            version: item.version.number,
            deleted: content.is_none(),
            bytes: content.map_or(0, |content| content.bytes),
            digest: content.map(|content| content.digest),
            author: item.version.author,
            created_ms: item.version.created_ms,
            readers: item.header.readers.into_iter().collect(),
            annotations: item.header.annotations,
        }
    }
}

/// The response to storing a file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoredFile {
    /// The name.
    pub name: String,
    /// The new version's number.
    pub version: u64,
    /// The size in bytes.
    pub bytes: u64,
    /// The BLAKE3 digest of the content.
    pub digest: Digest,
    /// The number of db nodes on which the content is durable.
    pub replicas: u32,
}

/// The replicas of one version of a file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileReplicas {
    /// The name.
    pub name: String,
    /// The version number.
    pub version: u64,
    /// The number of replicas that the cluster keeps if it has enough db nodes.
    pub factor: u32,
    /// The db nodes that store it.
    pub holders: Vec<HolderView>,
}

/// The parameters that select a version of a file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileQuery {
    /// The version number. Defaults to the newest.
    pub version: Option<u64>,
    /// True to accept the answer of any db node, which works without a majority but may be out of date.
    pub stale: bool,
}

impl FileQuery {
    /// Selects a version, or the newest if `version` is `None`.
    pub fn version(version: Option<u64>) -> Self {
        Self { version, stale: false }
    }
}

/// Formats the parameters as a query string, including the leading `?` if there are any.
impl std::fmt::Display for FileQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let version = self.version.map(|version| version.to_string());
        let version = version.as_deref().map(|version| ("version", version));
        f.write_str(&crate::routes::query(version.into_iter().chain(self.stale.then_some(("stale", "true")))))
    }
}
