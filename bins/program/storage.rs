//! The option that keeps tables in an S3-compatible bucket.

use dml_net::Storage;

const VARIABLE: &str = "DML_STORAGE";

/// The location of a cluster's tables.
#[derive(Debug, clap::Args)]
pub struct StorageArgs {
    /// Keep datasets, batch predictions and files at s3://BUCKET[/PREFIX]; every node needs the same value [default: the disks of the db nodes]
    #[arg(long, value_name = "URL", env = VARIABLE, hide_env_values = true)]
    storage: Option<String>,
}

impl StorageArgs {
    /// Reads the setting from the environment, for commands that have no such option.
    pub fn from_env() -> Self {
        Self { storage: std::env::var_os(VARIABLE).map(|url| url.to_string_lossy().into_owned()) }
    }

    /// Returns the bucket, with the credentials of the standard AWS variables and files. An empty URL means none.
    pub fn storage(&self) -> Result<Option<Storage>, String> {
        let url = self.storage.as_deref().filter(|url| !url.is_empty());
        url.map(Storage::from_env).transpose().map_err(|error| error.to_string())
    }
}
