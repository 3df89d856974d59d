//! The file that lists everything in a snapshot. It is written last, and its digest covers all other files through theirs.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Bytes;
use dml_core::{
    Digest, RecordKind,
    ledger::{DEFAULT_OWNER, Key, Namespace, SavedItem, Version},
    record::Names,
};
use dml_net_protocol::backup::LEVEL;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    report::{Omission, SnapshotError},
    saved_by_0_3,
    store::Store,
    streams::SavedSegments,
};

pub(super) const INDEX: &str = "snapshot.json";

/// The version of the layout.
const FORMAT: u32 = 2;

/// The first level whose index has the names of version 2 records. Releases up to 0.5.0 wrote lower ones.
const RECORD_2_LEVEL: u32 = 6;

/// The types of resource, each after those that it may depend on. Revocations precede the tokens that open the cluster.
pub(super) const KINDS: [RecordKind; 6] = [
    RecordKind::Revocation,
    RecordKind::Token,
    RecordKind::Dataset,
    RecordKind::Training,
    RecordKind::Study,
    RecordKind::Prediction,
];

pub(super) fn is_credential(kind: RecordKind) -> bool {
    matches!(kind, RecordKind::Token | RecordKind::Revocation)
}

/// Returns `true` if only an administrator can save resources of a kind. A batch prediction includes a model of any owner.
pub(super) fn needs_admin(kind: RecordKind) -> bool {
    is_credential(kind) || kind == RecordKind::Prediction
}

#[derive(Serialize, Deserialize)]
struct IndexFile<'a> {
    format: u32,
    /// The [`LEVEL`] of the program that wrote it.
    level: u32,
    /// The digest of the text of `index`.
    digest: Digest,
    #[serde(borrow)]
    index: &'a RawValue,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) created_ms: u64,
    /// The position in the history of its place, which does not depend on clocks.
    #[serde(default)]
    pub(super) sequence: u64,
    /// The IDs of the cluster's db nodes.
    pub(super) db_nodes: BTreeSet<String>,
    pub(super) resources: Vec<IndexedResource>,
    pub(super) ledger: Vec<SavedItem>,
    /// The digest of the records of each content that `ledger` refers to.
    pub(super) contents: BTreeMap<Digest, Digest>,
    /// The number of resources and versions that only earlier snapshots found in the cluster.
    pub(super) kept: u64,
    pub(super) omissions: Vec<Omission>,
    #[serde(default)]
    pub(super) segments: SavedSegments,
    /// The fingerprints of the items that came from the snapshots of other clusters.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) adopted: BTreeSet<Digest>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct IndexedResource<N = Names> {
    pub(super) id: Digest,
    pub(super) kind: RecordKind,
    /// The root record's names. They change more often than the rest, so only the owner is in its file.
    pub(super) names: N,
    /// The digest of its records.
    pub(super) records: Digest,
}

impl IndexedResource {
    /// Returns the owner of a private resource.
    pub(super) fn owner(&self) -> Option<&str> {
        self.names.metadata().owner().filter(|_| !is_credential(self.kind))
    }
}

impl Index {
    /// Returns `None` if the file does not exist.
    pub(super) async fn read(store: &Store) -> Result<Option<Self>, SnapshotError> {
        store.read(INDEX).await?.map(|bytes| Self::decode(&store.locate(INDEX), &bytes)).transpose()
    }

    pub(super) fn decode(path: &str, bytes: &[u8]) -> Result<Self, SnapshotError> {
        let invalid = |error| SnapshotError::damaged(path, format_args!("is invalid: {error}"));
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let IndexFile { format, level, digest, index } = serde_json::from_slice(bytes).map_err(invalid)?;
        if format != FORMAT || level > LEVEL {
            return Err(SnapshotError::Version(format!(
                "{path} has format {format} at level {level}, and this program reads format {FORMAT} up to level {LEVEL}: use a \
                 newer dml"
            )));
        }
        if Digest::of(index.get().as_bytes()) != digest {
            return Err(SnapshotError::damaged(path, "does not match its recorded digest"));
        }
        let converted =
            (level < RECORD_2_LEVEL).then(|| convert_names(index.get())).transpose().map_err(invalid)?;
        let mut index: Self =
            serde_json::from_str(converted.as_deref().unwrap_or(index.get())).map_err(invalid)?;
        index.ledger.iter_mut().for_each(|item| saved_by_0_3::complete(&mut item.state));
        Ok(index)
    }

    /// Returns the digests of all files in `records/` that a restore reads.
    pub(super) fn records(&self) -> impl Iterator<Item = Digest> {
        let resources = self.resources.iter().map(|resource| resource.records);
        resources
            .chain(self.contents.values().copied())
            .chain(self.segments.iter().map(|(_, records)| records))
    }

    pub(super) fn encode(&self) -> Bytes {
        let index = serde_json::value::to_raw_value(self).expect("the index has string keys");
        let digest = Digest::of(index.get().as_bytes());
        let file = IndexFile { format: FORMAT, level: LEVEL, digest, index: &index };
        serde_json::to_vec(&file).expect("the index has string keys").into()
    }
}

/// Converts the text of an index that has the names of version 1 records.
fn convert_names(index: &str) -> serde_json::Result<String> {
    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(index)?;
    if let Some(resources) = fields.get_mut("resources") {
        let stored: Vec<IndexedResource<BTreeMap<String, u64>>> = serde_json::from_str(resources.get())?;
        let converted = stored.into_iter().map(|IndexedResource { id, kind, names, records }| {
            IndexedResource { id, kind, names: Names::from_version_1(names), records }
        });
        *resources = serde_json::value::to_raw_value(&Vec::from_iter(converted))?;
    }
    serde_json::to_string(&fields)
}

/// Returns a resource's name or short ID, for messages.
pub(super) fn label(id: Digest, names: &Names) -> String {
    names.latest_for(DEFAULT_OWNER).unwrap_or_else(|| id.short())
}

/// Returns the type of a ledger's item and its name with the owner, for messages.
pub(super) fn describe(key: &Key) -> (&'static str, String) {
    match Namespace::VERSIONED.contains(&key.namespace()) {
        true => ("version", key.to_string()),
        false => (key.namespace().name(), format!("{}:{}", key.owner(), key.name())),
    }
}

/// The resource that each name refers to, with the time that decided it.
#[derive(Default)]
pub(super) struct LatestBearers(BTreeMap<(RecordKind, String), (u64, Digest)>);

impl LatestBearers {
    pub(super) fn add(&mut self, kind: RecordKind, id: Digest, names: &Names) {
        for name in names.all() {
            let bearer = bearer(id, names, name);
            let latest = self.0.entry((kind, qualified(names, name))).or_insert(bearer);
            *latest = bearer.max(*latest);
        }
    }

    /// Returns the latest bearer of `name` that has the same owner as `names`.
    pub(super) fn get(&self, kind: RecordKind, names: &Names, name: &str) -> Option<(u64, Digest)> {
        self.0.get(&(kind, qualified(names, name))).copied()
    }
}

fn qualified(names: &Names, name: &str) -> String {
    format!("{}:{name}", names.metadata().owner().unwrap_or_default())
}

/// Returns the rank of a resource among the bearers of one of its names.
pub(super) fn bearer(id: Digest, names: &Names, name: &str) -> (u64, Digest) {
    (names.assigned_at(name).unwrap_or(0).max(names.created_ms()), id)
}

/// Returns the name that a resource gets in place of one that another resource keeps.
pub(super) fn substitute(name: &str) -> String {
    format!("{name}-restored")
}

/// Replaces the names that `is_taken` selects with their substitutes, and returns them.
pub(super) fn give_up_names(names: &mut Names, is_taken: impl Fn(&Names, &str) -> bool) -> Vec<String> {
    let taken: Vec<String> = names.all().filter(|name| is_taken(names, name)).map(String::from).collect();
    for name in &taken {
        let at = names.assigned_at(name).unwrap_or(0);
        names.forget(name);
        names.assign(substitute(name), at);
    }
    taken
}

/// Returns `true` if the `current` versions of a name do not continue the `saved` ones, as after a purge or in another
/// cluster. Merging the two would mix their histories.
pub(super) fn has_diverged(current: &[Version], saved: &[Version]) -> bool {
    let digest = |version: &Version| version.content.map(|content| content.digest);
    saved.iter().any(|old| {
        let nearest = current[..current.partition_point(|new| new.number <= old.number)].last();
        nearest.is_some_and(|new| match new.number == old.number {
            true => digest(new) != digest(old),
            false => {
                new.created_ms > old.created_ms && !saved.iter().any(|same| same.created_ms == new.created_ms)
            }
        })
    })
}
