//! The application logic of a worker, independent of any protocol. It stores nothing durably: the db nodes are the
//! source of truth.
//!
//! [`Services`] has one accessor per service. Each method of a service takes the [`Requester`] and authorizes it.

pub mod access;
mod annotations;
mod audit;
mod backup;
pub mod byte_stream;
mod cache;
mod chunk_tasks;
mod cluster;
pub mod content;
mod context;
pub mod datasets;
mod deletion;
mod deployments;
pub mod download;
pub mod files;
pub mod idempotency;
pub mod inference;
mod ledger;
pub mod lookup;
mod models;
mod pagination;
mod prune;
mod quotas;
pub mod record_annotations;
mod registry;
mod sharing;
pub mod tracking;
mod tracking_log;
pub mod trainings;
mod upload_permits;
mod workflows;

use self::context::Context;
pub use self::{
    access::requester::Requester, context::Services, pagination::Listing, tracking_log::saved::SavedTracking,
};
