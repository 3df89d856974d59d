//! Loads the frozen files of the releases.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use flate2::read::GzDecoder;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::Value;

/// The directory of all frozen files.
pub(super) const FROZEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/release");

pub(super) static V0_1: Release = Release::new("0.1.0");
pub(super) static V0_2: Release = Release::new("0.2.0");
pub(super) static V0_3: Release = Release::new("0.3.0");
pub(super) static V0_4: Release = Release::new("0.4.0");
pub(super) static V0_5: Release = Release::new("0.5.0");
pub(super) static RELEASES: [&Release; 5] = [&V0_1, &V0_2, &V0_3, &V0_4, &V0_5];
/// The only release whose interfaces are listed.
pub(super) static LATEST: &Release = &V0_5;

/// Makes a test for each release out of functions that take a [`Release`]. `since 0.3:` leaves out the earlier ones.
macro_rules! test_each_release {
    (since 0.3: $($check:ident),+ $(,)?) => {
        $(test_each_release!(@tests $check: v0_3 V0_3, v0_4 V0_4, v0_5 V0_5);)+
    };
    ($($check:ident),+ $(,)?) => {
        $(test_each_release!(@tests $check: v0_1 V0_1, v0_2 V0_2, v0_3 V0_3, v0_4 V0_4, v0_5 V0_5);)+
    };
    (@tests $check:ident: $($test:ident $release:ident),+) => {
        mod $check {$(
            #[test]
            fn $test() {
                super::$check(&crate::compat::fixtures::$release);
            }
        )+}
    };
}
pub(super) use test_each_release;

pub(super) struct Release {
    pub(super) version: &'static str,
    expected: OnceLock<Expected>,
}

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
    /// Responses to [`Inputs::reads`], by data directory or for the `restored` snapshot. Release 0.1.0 had no ledger,
    /// and so lacks this field and the following ones.
    #[serde(default)]
    pub(super) reads: Value,
    /// Results of [`Inputs::queries`], by data directory.
    #[serde(default)]
    pub(super) queries: Value,
    /// Results of [`Inputs::changes`], by data directory.
    #[serde(default)]
    pub(super) changes: Value,
    /// Requests to the clusters with authentication, by archive. Since release 0.3.0.
    #[serde(default)]
    pub(super) teams: Value,
    /// The outcome of the interrupted training. Since release 0.3.0.
    #[serde(default)]
    pub(super) unfinished: Value,
    /// The requests that read the tracked runs, a Python model and a forecaster, with their responses. Since release 0.5.0.
    #[serde(default)]
    pub(super) tracked: Vec<((String, Value, Form), Value)>,
}

/// The name of a table and the predictions for its test rows, by model file and options of `dml predict`.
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
    #[serde(default)]
    pub(super) deployments: Vec<String>,
    /// Path, body (null for a `GET`) and recorded form of each request that changes nothing, by label.
    #[serde(default)]
    pub(super) reads: BTreeMap<String, (String, Value, Form)>,
    /// Requests for runs of the stored SQL workflows, by label.
    #[serde(default)]
    pub(super) queries: BTreeMap<String, Value>,
    /// Method, path, body and recorded fields of the requests that continue the stored work, in order.
    #[serde(default)]
    pub(super) changes: Vec<(String, String, Value, Vec<String>)>,
}

/// The form in which a response is recorded.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Form {
    Json,
    /// Its SHA-256 digest.
    Bytes,
    /// The rows of its CSV.
    Table,
}

impl Release {
    const fn new(version: &'static str) -> Self {
        Self { version, expected: OnceLock::new() }
    }

    pub(super) fn expected(&self) -> &Expected {
        self.expected
            .get_or_init(|| serde_json::from_slice(&decompress(&self.path("expected.json.gz"))).unwrap())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        Path::new(FROZEN).join(self.version).join("fixtures").join(name)
    }

    pub(super) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn table(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(&format!("tables/{name}.csv"))).unwrap()
    }

    /// Extracts `NAME.tar.gz` into `destination`, and returns the directory `NAME` that it contains.
    pub(super) fn unpack(&self, name: &str, destination: &Path) -> PathBuf {
        let archive = decompress(&self.path(&format!("{name}.tar.gz")));
        tar::Archive::new(archive.as_slice()).unpack(destination).unwrap();
        destination.join(name)
    }
}

/// Returns the path of one of the latest release's lists of interfaces.
pub(super) fn interface_path(name: &str) -> PathBuf {
    Path::new(FROZEN).join(LATEST.version).join("interfaces").join(name)
}

pub(super) fn interface(name: &str) -> String {
    fs::read_to_string(interface_path(name)).unwrap()
}

pub(super) fn released_openapi() -> Value {
    serde_json::from_slice(&decompress(&interface_path("openapi.json.gz"))).unwrap()
}

/// Reads a gzip file to its end, which verifies its CRC.
fn decompress(path: &Path) -> Vec<u8> {
    let mut decoder = GzDecoder::new(File::open(path).unwrap());
    let mut bytes = Vec::new();
    decoder.read_to_end(&mut bytes).unwrap_or_else(|error| panic!("{} is damaged: {error}", path.display()));
    bytes
}

/// Returns the SHA-256 digest in hexadecimal.
pub(super) fn sha256(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
