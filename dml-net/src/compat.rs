//! Deprecated names, which forward to their replacements.

use std::sync::Arc;

use dml_compute::Engine;

use crate::{
    Cluster, Worker, cluster,
    db::{DbError, LedgerOptions},
    link::Link,
    worker::{self, Resources},
};

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::db::membership;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `discovery`")]
    pub use crate::discovery as discover;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `address_cache`")]
    pub use crate::discovery::address_cache as addresses;
    #[doc(hidden)]
    pub use crate::discovery::dns;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `format`")]
    pub use crate::protocol::format as words;
    #[doc(hidden)]
    pub use crate::protocol::problem;
    #[doc(hidden)]
    pub use crate::telemetry::logs;
    #[doc(hidden)]
    pub use crate::telemetry::trace;
    #[doc(hidden)]
    pub use crate::transport::handshake;
    #[doc(hidden)]
    pub use crate::transport::identity;
    #[doc(hidden)]
    pub use crate::transport::peer;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `server`")]
    pub use crate::transport::server as serve;
}

pub(crate) mod api {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DB_NODE_EXPIRY`")]
    pub const GONE: std::time::Duration = crate::api::DB_NODE_EXPIRY;
}

impl Cluster {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Cluster::builder`")]
    pub fn start_with_resources(options: cluster::Options, resources: Resources) -> Result<Self, DbError> {
        Self::builder().options(options).resources(resources).start()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Cluster::builder`")]
    pub fn start_with_ledger(
        options: cluster::Options,
        resources: Resources,
        ledger: LedgerOptions,
    ) -> Result<Self, DbError> {
        Self::builder().options(options).resources(resources).ledger(ledger).start()
    }
}

impl Worker {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Worker::builder`")]
    pub fn with_resources(
        link: Link,
        engine: impl Into<Arc<Engine>>,
        options: worker::Options,
        resources: Resources,
    ) -> Self {
        Self::builder(link, engine).options(options).resources(resources).build()
    }
}
