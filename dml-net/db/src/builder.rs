//! The configuration of a db node before it starts.

use std::{net::SocketAddr, sync::Arc};

use dml_net_transport::{Storage, oidc::IdentityProvider, telemetry::logs::LogBuffer};
use dml_store::Store;

use crate::{Db, DbError, LedgerOptions, Options};

/// Configures a [`Db`]. Create it with [`Db::builder`].
#[must_use]
pub struct DbBuilder {
    store: Arc<dyn Store>,
    options: Options,
    ledger: LedgerOptions,
    own_worker: Option<(SocketAddr, SocketAddr)>,
    storage: Option<Storage>,
    logs: Option<Arc<LogBuffer>>,
    identity_provider: Option<IdentityProvider>,
}

impl Db {
    /// Returns a builder for a node on `store`. By default, the node is standalone.
    pub fn builder(store: Arc<dyn Store>) -> DbBuilder {
        DbBuilder {
            store,
            options: Options::default(),
            ledger: LedgerOptions::default(),
            own_worker: None,
            storage: None,
            logs: None,
            identity_provider: None,
        }
    }
}

impl DbBuilder {
    /// Sets the node's network, certificate and replication.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Sets the options of the ledger.
    pub fn ledger(self, ledger: LedgerOptions) -> Self {
        Self { ledger, ..self }
    }

    /// Reaches the worker on the same machine through `loopback`, which needs no network.
    #[doc(hidden)]
    pub fn own_worker(self, advertised: SocketAddr, loopback: SocketAddr) -> Self {
        Self { own_worker: Some((advertised, loopback)), ..self }
    }

    /// Keeps the chunks of new tables and files in a bucket.
    pub fn storage(self, storage: impl Into<Option<Storage>>) -> Self {
        Self { storage: storage.into(), ..self }
    }

    /// Includes the log of the node's process in log searches.
    pub fn logs(self, logs: impl Into<Option<Arc<LogBuffer>>>) -> Self {
        Self { logs: logs.into(), ..self }
    }

    /// Lets the node verify administrators who use single sign-on.
    pub fn identity_provider(self, provider: impl Into<Option<IdentityProvider>>) -> Self {
        Self { identity_provider: provider.into(), ..self }
    }

    /// Starts the node. Call it within a tokio runtime.
    pub fn start(self) -> Result<Db, DbError> {
        let db = Db::spawn(self.store, self.options, self.ledger, self.own_worker)?;
        if let Some(storage) = self.storage {
            db.attach_storage(storage)?;
        }
        if let Some(logs) = self.logs {
            db.attach_logs(logs);
        }
        if let Some(provider) = self.identity_provider {
            db.state.identity_provider.get_or_init(|| provider);
        }
        Ok(db)
    }
}
