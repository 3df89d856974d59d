//! Detection of forks: clusters that run on copies of one data directory, and so share their directories in the bucket.
//!
//! Each side of a fork would take the other's new objects for garbage. A db node therefore keeps a random token both on
//! its disk and in the bucket, and replaces it at every start and after its records have changed. A token that it does
//! not recognize was written by a copy. It then leaves a marker in the bucket, which stops collection on both sides.

use std::{collections::BTreeSet, sync::Weak};

use dml_core::Digest;
use dml_net_protocol::{problem::Problem, random::random, storage::misconfigured};
use dml_net_transport::storage::{FORKED, Storage, TOKEN};
use dml_store::{Store, StoreError};
use tokio::sync::Mutex;

/// The number of tokens that a node recognizes. A write that timed out may still overwrite a later one.
const REMEMBERED_TOKENS: usize = 16;

const MARKER_TEXT: &str = "Copies of one DML data directory have used this directory. DML removes nothing while this object exists.\n";

/// Maintains the token in one db node's directory.
pub(super) struct ForkDetector {
    storage: Storage,
    directory: String,
    /// Weak, so that an outage of the bucket does not keep a stopped node's data directory open.
    store: Weak<dyn Store>,
    /// The digest of the node's prefixes when this process last wrote a token. The lock serializes checks.
    written_for: Mutex<Option<Digest>>,
}

impl ForkDetector {
    pub(super) fn new(storage: Storage, directory: String, store: Weak<dyn Store>) -> Self {
        Self { storage, directory, store, written_for: Mutex::default() }
    }

    /// Checks and replaces the token, unless this process has already done so.
    pub(super) async fn start(&self) -> Result<(), Problem> {
        let has_started = self.written_for.lock().await.is_some();
        if has_started { Ok(()) } else { self.check(&BTreeSet::new()).await }
    }

    /// Marks a fork if a copy wrote the token. Replaces the token in that case, or if the node's `prefixes` have changed.
    pub(super) async fn check(&self, prefixes: &BTreeSet<String>) -> Result<(), Problem> {
        let mut written_for = self.written_for.lock().await;
        let current = Some(Digest::of_value(prefixes));
        let token_key = format!("{}/{TOKEN}", self.directory);
        let found = self.storage.digest(&token_key).await?;
        let mut recognized = self.load().await?;
        if found.is_some_and(|found| !recognized.contains(&found)) {
            let marker = marker_key(&self.directory);
            self.storage.put(&marker, MARKER_TEXT.into()).await?;
            tracing::error!("{}", fork_message(&self.storage, &[marker]));
        } else if *written_for == current && found.as_ref() == recognized.first() {
            return Ok(());
        }

        // Both tokens are saved first, so that the node recognizes either after a crash or a failed write.
        let token = format!("{:016x}\n", random());
        recognized.splice(..0, std::iter::once(Digest::of(token.as_bytes())).chain(found));
        recognized.dedup();
        recognized.truncate(REMEMBERED_TOKENS);
        self.save(&recognized).await?;
        self.storage.put(&token_key, token.into()).await?;
        *written_for = current;
        Ok(())
    }

    /// Returns the digests of the recognized tokens, newest first.
    async fn load(&self) -> Result<Vec<Digest>, Problem> {
        let saved = self.with_setting(|store, key| store.setting(key)).await?;
        Ok(saved.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }

    async fn save(&self, tokens: &[Digest]) -> Result<(), Problem> {
        let bytes = serde_json::to_vec(tokens).expect("digests serialize as strings");
        self.with_setting(move |store, key| store.set_setting(key, &bytes)).await
    }

    /// Runs a blocking operation with the store and the key of this directory's tokens.
    async fn with_setting<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&dyn Store, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Problem> {
        let stopped = || Problem::unavailable("this db node has stopped");
        let store = self.store.upgrade().ok_or_else(stopped)?;
        let key = format!("storage-tokens-{}", self.directory);
        let outcome = tokio::task::spawn_blocking(move || operation(&*store, &key)).await;
        outcome.map_err(|_| stopped())?.map_err(|error| Problem::unavailable(error.to_string()))
    }
}

/// Fails if any of a cluster's `directories` is marked as forked.
pub(super) async fn ensure_unforked(
    storage: &Storage,
    directories: &BTreeSet<String>,
) -> Result<(), Problem> {
    let mut markers = Vec::new();
    for directory in directories {
        let key = marker_key(directory);
        if storage.head(&key).await?.is_some() {
            markers.push(key);
        }
    }
    if markers.is_empty() { Ok(()) } else { Err(misconfigured(fork_message(storage, &markers))) }
}

fn fork_message(storage: &Storage, markers: &[String]) -> String {
    format!(
        "two copies of one data directory have used {}, so nothing is removed there: retire one copy, restart the \
         other, and then delete {} below that URL",
        storage.url(),
        markers.join(" and ")
    )
}

fn marker_key(directory: &str) -> String {
    format!("{directory}/{FORKED}")
}
