//! The async layer of DML: db nodes, workers, the REST API and its client.
//!
//! Start with [`Cluster`] to run a cluster in this process, or with [`Client`] to use a remote one. [`view`] has the
//! request and response types.
//!
//! # Layers
//!
//! Each row imports only from the rows below it, which `tests/it/layers.rs` checks.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | `service`, [`cluster`] | Assemble a worker's router; run a cluster in one process |
//! | [`api`], `console` | REST API and web console, with their caches and permits |
//! | [`worker`] | Executes work units |
//! | [`workflows`] | Checks the definitions of workflows, and runs their steps |
//! | [`serving`] | A worker's deployed models, its heartbeat, and the steps of tasks |
//! | [`db`] | Runtime around the [`dml_core::Node`] state machine; membership |
//! | [`client`], [`link`] | Typed API client; a worker's connection to the db nodes |
//! | [`transport`] | Peers, HTTP server, TLS identity, handshake |
//! | [`discovery`], [`telemetry`], [`sql`] | DNS and the address cache; tracing, logs, metrics; SQL and feature sets |
//! | [`protocol`] | Wire types, problem details, route constants, clock and RNG helpers |

pub mod api;
pub mod autoscale;
pub mod client;
pub mod cluster;
mod console;
pub mod db;
pub mod discovery;
pub mod link;
pub mod protocol;
mod service;
pub mod serving;
pub mod snapshot;
pub mod sql;
pub mod telemetry;
pub mod transport;
pub mod worker;
pub mod workflows;

pub use client::{Client, ClientError};
pub use cluster::Cluster;
pub use db::Db;
pub use protocol::problem::Problem;
#[doc(inline)]
pub use protocol::view;
pub use transport::{
    peer::Peer,
    storage::{Storage, StorageError},
};
pub use worker::Worker;

// Module paths of release 0.1.0.
#[doc(hidden)]
pub use db::membership;
#[doc(hidden)]
#[deprecated(note = "renamed to `discovery`")]
pub use discovery as discover;
#[doc(hidden)]
#[deprecated(note = "renamed to `address_cache`")]
pub use discovery::address_cache as addresses;
#[doc(hidden)]
pub use discovery::dns;
#[doc(hidden)]
#[deprecated(note = "renamed to `format`")]
pub use protocol::format as words;
#[doc(hidden)]
pub use protocol::problem;
#[doc(hidden)]
pub use telemetry::logs;
#[doc(hidden)]
pub use telemetry::trace;
#[doc(hidden)]
pub use transport::handshake;
#[doc(hidden)]
pub use transport::identity;
#[doc(hidden)]
pub use transport::peer;
#[doc(hidden)]
#[deprecated(note = "renamed to `server`")]
pub use transport::server as serve;
