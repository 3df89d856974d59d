//! Reads a table from an `s3://` or `https://` URL: one file, or all parts below a prefix.
//!
//! The download runs in the caller's process and with the caller's credentials. No node of the cluster ever fetches a
//! URL that a user supplies. See [`Client::upload_url`](crate::Client::upload_url).

mod bucket;
mod error;
mod parts;
mod resume;
mod table;
#[doc(hidden)]
pub mod table_log;
mod url;
mod web;

pub use self::{error::SourceError, table::TableSource, url::TableUrl};
