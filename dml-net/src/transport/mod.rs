//! HTTP between nodes: peers, the server, TLS identity and the cluster handshake. Also clients for other servers.

pub(crate) mod external;
pub(crate) mod gzip;
pub mod handshake;
pub mod identity;
pub mod peer;
mod proxy;
pub(crate) mod rpc;
pub mod s3;
pub mod server;
pub mod source;
pub(crate) mod storage;
