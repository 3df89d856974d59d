//! The exclusive right to open a data directory.

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
};

use axum::Router;
use program::steps::StepArgs;

use super::{Profile, endpoint::Endpoint};

/// The process that may open a data directory.
///
/// Open the store, and then call [`Holder::publish`]. To stop, call [`Holder::unpublish`] while the router still works,
/// stop the nodes, and call [`Holder::close`]. Other processes wait in between.
pub(crate) struct Holder {
    data: PathBuf,
    pub(super) endpoint: Option<Endpoint>,
    /// The [`lock_file`]. Without it, only the store's own lock keeps other processes out.
    lock: Option<File>,
}

/// The reason why a directory cannot be held now.
pub(super) enum Busy {
    /// Another process is its holder, and may be starting or stopping.
    Holder,
    /// A process that is not a holder has the store open.
    Store,
}

/// Opens what a holder locks: the directory itself, or a file in it on Windows, which cannot lock a directory.
pub(super) fn lock_file(data: &Path) -> std::io::Result<File> {
    if cfg!(windows) {
        return File::options().write(true).create(true).truncate(false).open(data.join("holder.lock"));
    }
    File::open(data)
}

impl Holder {
    pub(super) fn try_lock(data: &Path) -> Result<Self, Busy> {
        let lock = match lock_file(data).map(|file| (file.try_lock(), file)) {
            Ok((Ok(()), file)) => Some(file),
            Ok((Err(TryLockError::WouldBlock), _)) => return Err(Busy::Holder),
            Ok((Err(TryLockError::Error(_)), _)) | Err(_) => None,
        };
        let store_lock = File::options().write(true).open(data.join("lock"));
        if store_lock.is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock))) {
            return Err(Busy::Store);
        }
        Ok(Self { data: data.into(), endpoint: None, lock })
    }

    /// Serves `router` to the other commands, as a server that requires authentication and runs steps with these
    /// permissions. Each request has an administrator as its [`Caller`](dml_net::transport::identity::Caller).
    /// `console` is the link that opens its console.
    pub(crate) fn publish(&mut self, router: Router, steps: &StepArgs, console: &str) {
        self.publish_as(router, &Profile::exclusive_server().with_steps(steps).with_console(console));
    }

    pub(super) fn publish_as(&mut self, router: Router, profile: &Profile) {
        if self.lock.is_none() {
            return;
        }
        match Endpoint::start(&self.data, router, profile) {
            Ok(endpoint) => self.endpoint = Some(endpoint),
            Err(error) => {
                tracing::warn!(%error, "other commands cannot use the data directory until this process ends");
                // Otherwise they would wait for an endpoint. The store's lock makes them fail instead.
                self.lock = None;
            }
        }
    }

    /// Stops serving the other commands, after their short requests and their uploads have finished.
    pub(crate) async fn unpublish(&mut self) {
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.close().await;
        }
    }

    /// Lets another process open the directory. Close the store first.
    pub(crate) async fn close(mut self) {
        self.unpublish().await;
    }
}
