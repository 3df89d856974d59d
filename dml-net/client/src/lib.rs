//! The clients of a DML cluster. Start with [`Client`], which calls the REST API: connect with [`Client::http`] or
//! [`Client::https`]. Its request and response types are in `dml_net_protocol::view`.

pub mod autoscale;
pub mod client;
pub mod link;
pub mod source;

pub use client::{Client, ClientError};
