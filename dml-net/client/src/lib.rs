//! The clients of a DML cluster: [`Client`] for the REST API, and [`link::Link`] for a worker's requests to the db nodes.

pub mod autoscale;
pub mod client;
mod compat;
pub mod link;
pub mod source;

pub use client::{Client, ClientError};
