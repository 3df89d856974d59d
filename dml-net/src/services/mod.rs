//! The application logic of a worker, independent of any protocol. It stores nothing durably: the db nodes are the
//! source of truth.
//!
//! [`Services`] has one accessor per service. Each method of a service takes the [`Requester`] and authorizes it.
#![allow(dead_code)]

pub(crate) mod access;
pub(crate) mod annotations;
pub(crate) mod backup;
pub(crate) mod byte_stream;
pub(crate) mod cache;
pub(crate) mod cluster;
pub(crate) mod content;
pub(crate) mod context;
pub(crate) mod datasets;
pub(crate) mod deletion;
pub(crate) mod deployments;
pub(crate) mod download;
pub(crate) mod files;
pub(crate) mod idempotency;
pub(crate) mod inference;
pub(crate) mod ledger;
pub(crate) mod lookup;
pub(crate) mod models;
pub(crate) mod pagination;
pub(crate) mod record_annotations;
pub(crate) mod registry;
pub(crate) mod trainings;
pub(crate) mod upload_permits;
pub(crate) mod workflows;

pub(crate) use self::{
    access::requester::Requester,
    context::{Context, Services},
};
