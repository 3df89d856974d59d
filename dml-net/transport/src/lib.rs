//! HTTP between nodes: peers, the server, TLS identity and the cluster handshake. Also discovery, telemetry, and
//! clients for servers outside the cluster.

mod compat;
#[doc(hidden)]
pub mod database_tls;
pub mod discovery;
#[doc(hidden)]
pub mod external;
#[doc(hidden)]
pub mod gzip;
pub mod handshake;
pub mod identity;
#[doc(hidden)]
pub mod memory;
pub mod oidc;
pub mod peer;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod rpc;
pub mod s3;
pub mod server;
#[doc(hidden)]
pub mod storage;
pub mod telemetry;

#[doc(inline)]
pub use storage::{Storage, StorageError};
