//! `/v1/backup`: the export and import of a cluster's state as it is stored.

mod export;
mod import;

use axum::{
    Router,
    extract::DefaultBodyLimit,
    routing::{get, post},
};
use dml_net_protocol::backup::{BLOB, LEDGER, LIST, MAX_ITEM_BYTES, RECORD, RECORDS};

use crate::services::Services;

pub(crate) fn router() -> Router<Services> {
    Router::new()
        .route(LIST, get(export::list))
        .route(RECORD, get(export::records))
        .route(BLOB, get(export::blob))
        .route(RECORDS, post(import::records))
        .route(LEDGER, get(export::ledger).post(import::item).layer(DefaultBodyLimit::max(MAX_ITEM_BYTES)))
}
