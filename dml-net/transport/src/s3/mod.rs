//! The client for S3-compatible object stores. Table storage, table sources, workflow connections and
//! `dml model push` all use it.
//!
//! [`S3Settings::from_env`] finds the endpoint and the credentials as the AWS CLI does, and [`S3Settings::open`]
//! returns an [`object_store`] client. [`S3Failure`] classifies that client's errors.

mod chain;
mod credentials;
mod environment;
mod error;
mod http;
mod lifecycle;
mod listing;
mod profiles;
mod settings;
mod upload;
mod url;

pub use self::{
    error::{S3ConfigError, S3Failure},
    settings::S3Settings,
    url::{S3Url, is_bucket_name},
};
#[doc(hidden)]
pub use self::{
    lifecycle::Lifecycle,
    listing::ListedObject,
    upload::{PART_BYTES, put_parts},
};
