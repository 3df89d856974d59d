//! HTTP between nodes: peers, the server, TLS identity and the cluster handshake.

pub(crate) mod gzip;
pub mod handshake;
pub mod identity;
pub mod peer;
pub(crate) mod rpc;
pub mod server;
