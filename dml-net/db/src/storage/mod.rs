//! A db node's part in keeping tables in a bucket: it offers workers a directory, and removes what no record uses.

mod collector;
mod directories;
mod forks;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use axum::{Router, extract::State};
use dml_core::node::PrefixRef;
use tokio::time::{sleep, timeout};

use self::collector::Collector;
pub(super) use self::directories::Directories;
use dml_net_protocol::{
    compile_once,
    handlers::get,
    json::Json,
    problem::Problem,
    storage::{REFERENCES, STATUS, StorageStatus, unavailable},
};
use dml_net_transport::storage::Storage;

use crate::{Db, DbError, DbState};

/// The time for which a status request waits for a node that has just started to create its directory.
const CREATION_WAIT: Duration = Duration::from_secs(1);

/// The delay between attempts to create the directory.
const CREATION_RETRY_DELAY: Duration = Duration::from_secs(2);

#[compile_once]
impl Db {
    /// Makes the node keep the chunks of new tables and files in a bucket. Call it within a tokio runtime, before the
    /// node serves requests. Only the first call has an effect.
    pub(crate) fn attach_storage(&self, storage: Storage) -> Result<(), DbError> {
        if self.state.storage.get().is_none() {
            let directories = Arc::new(Directories::open(storage, &self.store())?);
            if self.state.storage.set(directories.clone()).is_ok() {
                // A removal lets the collector delete the objects that only the removed node refers to.
                self.state.inbox.configure(dml_core::Node::keep_replaced_members);
                tokio::spawn(maintain(Arc::downgrade(&self.state), directories));
            }
        }
        Ok(())
    }

    /// Removes the objects of deleted resources and abandoned uploads from the bucket, as the node does periodically.
    /// Only the db node with the lowest ID removes any, and only if all others respond.
    pub async fn collect_storage(&self) -> Result<(), Problem> {
        match self.state.storage.get() {
            Some(directories) => Collector { db: &self.state, directories }.run().await,
            None => Ok(()),
        }
    }

    /// Removes everything in this node's directory, for a cluster whose records end with its process.
    #[doc(hidden)]
    pub async fn clear_storage(&self) -> Result<(), Problem> {
        match self.state.storage.get() {
            Some(directories) => Collector { db: &self.state, directories }.remove_own_directory().await,
            None => Ok(()),
        }
    }

    /// Returns the size of the objects under these prefixes.
    pub(super) async fn bucket_bytes(&self, prefixes: &[String]) -> Result<u64, Problem> {
        let Some(directories) = self.state.storage.get() else { return Ok(0) };
        let mut bytes = 0;
        for prefix in prefixes {
            let objects = directories.storage.list(prefix).await?;
            bytes += objects.iter().map(|object| object.size).sum::<u64>();
        }
        Ok(bytes)
    }

    /// Refuses a new prefix in the directory of a node that has not joined this one. That node would find no record of
    /// the prefix, and remove it.
    pub(super) async fn check_new_prefix(&self, prefix: &PrefixRef) -> Result<(), Problem> {
        let PrefixRef::New(prefix) = prefix else { return Ok(()) };
        let directory = prefix.split('/').next().unwrap_or_default();
        if let Some(directories) = self.state.storage.get() {
            if !directories.known().contains(directory) {
                Collector { db: &self.state, directories }.learn_directories().await?;
            }
            if directories.known().contains(directory) {
                return Ok(());
            }
        }
        Err(unavailable(format!(
            "{} has not met the db node of the directory {directory}: try again",
            self.id()
        )))
    }
}

/// Creates the node's directory, and then collects garbage periodically.
async fn maintain(state: Weak<DbState>, directories: Arc<Directories>) {
    let mut last_error = None;
    let mut log = |outcome: Result<(), Problem>, message: &str| {
        let error = outcome.err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(%error, "{message}");
        }
        last_error = error;
    };
    while let failed @ Err(_) = directories.create().await {
        log(failed, "cannot write to the bucket");
        sleep(CREATION_RETRY_DELAY).await;
        if state.strong_count() == 0 {
            return;
        }
    }
    loop {
        // The first pass waits too, which gives the node time to meet the others.
        sleep(directories.storage.collect_interval).await;
        let Some(db) = state.upgrade() else { return };
        let mut leaving = db.leaving.subscribe();
        let pass = async {
            directories.create().await?;
            Collector { db: &db, directories: &directories }.run().await
        };
        tokio::select! {
            outcome = pass => log(outcome, "cannot remove unused objects from the bucket yet"),
            _ = leaving.wait_for(|leaving| *leaving) => return,
        }
    }
}

pub(super) fn router() -> Router<Db> {
    let references = async |State(db): State<Db>| collector::references(&db.state).await.map(Json);
    Router::new().route(STATUS, get(status)).route(REFERENCES, get(references))
}

async fn status(State(db): State<Db>) -> Json<Option<StorageStatus>> {
    let Some(directories) = db.state.storage.get() else { return Json(None) };
    let url = directories.storage.url();
    let mut created = directories.created.subscribe();
    let waited = timeout(CREATION_WAIT, created.wait_for(Option::is_some)).await;
    let outcome = waited.ok().and_then(|outcome| outcome.ok()?.clone());
    let silent = || Err(unavailable(format!("{url} has not responded to {} yet: try again later", db.id())));
    let directory = outcome.unwrap_or_else(silent).map(|()| directories.own.clone());
    let members = db.state.inbox.inspect(|node| node.members().map(|(member, _)| member.id).collect()).await;
    Json(Some(directories.status(directory, members.unwrap_or_default())))
}
