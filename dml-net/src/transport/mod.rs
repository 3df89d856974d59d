//! HTTP between nodes: peers, the server, TLS identity and the cluster handshake. Also clients for other servers.

pub(crate) mod external;
pub(crate) mod gzip;
pub mod handshake;
pub mod identity;
pub mod peer;
pub(crate) mod rpc;
#[doc(hidden)]
pub mod s3;
pub mod server;
