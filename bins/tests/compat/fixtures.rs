//! Loads the frozen files of the release.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use flate2::read::GzDecoder;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::Value;

/// The directory of all frozen files.
pub(super) const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/release");

pub(super) static EXPECTED: LazyLock<Expected> =
    LazyLock::new(|| serde_json::from_slice(&decompress("expected.json.gz")).unwrap());

/// The recorded inputs and outputs of the release.
#[derive(Deserialize)]
pub(super) struct Expected {
    #[serde(rename = "given")]
    pub(super) inputs: Inputs,
    /// API responses for the data directory of a db node.
    pub(super) db: Value,
    /// API responses for the data directory of `dml up`, which is also the source of the snapshot.
    pub(super) embedded: Value,
    /// Output of `dml --json` on the embedded directory, by command line.
    pub(super) commands: BTreeMap<String, Value>,
    /// Hyperparameter names, by algorithm.
    #[serde(rename = "kinds")]
    pub(super) algorithms: Value,
    pub(super) model_files: Predictions,
    pub(super) snapshot_models: Predictions,
}

/// The name of a table and the predictions for its test rows, by model file.
pub(super) type Predictions = BTreeMap<String, (String, Value)>;

/// The requests that filled both data directories, and those that read them.
#[derive(Deserialize)]
pub(super) struct Inputs {
    /// Dataset ID, by table.
    pub(super) uploads: BTreeMap<String, String>,
    /// Path, body and resulting ID of each `POST`.
    pub(super) requests: Vec<(String, Value, String)>,
    /// Paths that address a resource by name.
    pub(super) names: Vec<String>,
    /// Paths of deleted resources.
    pub(super) deleted: Vec<String>,
    /// Table, by ensemble.
    pub(super) ensembles: BTreeMap<String, String>,
    /// Table, by target column.
    pub(super) table_of: BTreeMap<String, String>,
    /// Test rows, by table.
    pub(super) rows: BTreeMap<String, Value>,
}

pub(super) fn path(name: &str) -> PathBuf {
    Path::new(RELEASE).join("fixtures").join(name)
}

pub(super) fn text(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

pub(super) fn table(name: &str) -> Vec<u8> {
    fs::read(path(&format!("tables/{name}.csv"))).unwrap()
}

pub(super) fn openapi() -> Value {
    serde_json::from_slice(&decompress("openapi.json.gz")).unwrap()
}

/// Extracts `NAME.tar.gz` into `destination`, and returns the directory `NAME` that it contains.
pub(super) fn unpack(name: &str, destination: &Path) -> PathBuf {
    let archive = decompress(&format!("{name}.tar.gz"));
    tar::Archive::new(archive.as_slice()).unpack(destination).unwrap();
    destination.join(name)
}

/// Returns the SHA-256 digest in hexadecimal.
pub(super) fn sha256(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads a gzip file to its end, which verifies its CRC.
fn decompress(name: &str) -> Vec<u8> {
    let mut decoder = GzDecoder::new(File::open(path(name)).unwrap());
    let mut bytes = Vec::new();
    decoder.read_to_end(&mut bytes).unwrap_or_else(|error| panic!("{name} is damaged: {error}"));
    bytes
}
