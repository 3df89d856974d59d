//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::sync::Arc;

use dml_core::NodeId;
use dml_net_transport::{Storage, telemetry::logs::LogBuffer};
use dml_store::Store;

use crate::{
    Db, DbError, LedgerOptions, Options,
    membership::{Membership, Neighbor},
};

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `init_node_id`")]
    pub fn become_node(store: &dyn dml_store::Store, id: dml_core::NodeId) -> Result<(), crate::DbError> {
        crate::init_node_id(store, id)
    }
}

pub(crate) mod membership {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Neighbor`")]
    pub type Neighbour = crate::membership::Neighbor;
}

impl Db {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `neighbors`")]
    pub fn neighbours(&self) -> Vec<Neighbor> {
        self.neighbors()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Db::builder`")]
    pub fn start_with_ledger(
        store: Arc<dyn Store>,
        options: Options,
        ledger: LedgerOptions,
    ) -> Result<Self, DbError> {
        Self::builder(store).options(options).ledger(ledger).start()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `DbBuilder::storage`")]
    pub fn set_storage(&self, storage: Storage) -> Result<(), DbError> {
        self.attach_storage(storage)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `DbBuilder::logs`")]
    pub fn set_logs(&self, logs: Arc<LogBuffer>) {
        self.attach_logs(logs);
    }
}

impl Membership {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `suspect`")]
    pub fn doubt(&self, id: NodeId) {
        self.suspect(id)
    }
}
