//! The public REST API, served by every worker. Each handler decodes a request, calls one method of a service, and
//! encodes the result.
#![allow(dead_code)]

mod access;
pub(crate) mod call;
pub(crate) mod extract;
mod legacy;
mod middleware;
pub(crate) mod negotiation;
mod online;
mod operations;
pub(crate) mod range;
pub(crate) mod responses;
mod routers;
mod routes;
pub(crate) mod table_query;
pub(crate) mod upload;

pub(crate) use self::routers::Routers;
pub use crate::compat::api::*;
pub use crate::services::lookup::DB_NODE_EXPIRY;
