//! The public REST API, served by every worker. Each handler decodes a request, calls one method of a service, and
//! encodes the result.

mod access;
pub(crate) mod audit;
mod browser_login;
mod call;
mod chunk_tasks;
mod extract;
mod middleware;
mod mlflow_json;
mod negotiation;
mod note_headers;
mod online;
mod operations;
mod range;
mod remedies;
mod responses;
mod routers;
mod routes;
mod table_query;
mod upload;

pub(crate) use self::routers::Routers;
pub use dml_net_services::lookup::DB_NODE_EXPIRY;
