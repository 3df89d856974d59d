//! The routes for names in the ledger: versioned files, the model registry, and the ledger itself.

mod admin;
pub(super) mod content;
mod files;
pub(super) mod ledger;
pub(super) mod registration;
mod registry;
pub(super) mod versions;

use axum::{
    Router,
    routing::{get, post, put},
};

use super::state::ApiState;

/// Returns the routes. Uploads are streamed, so the caller's body limit does not apply to them.
pub(super) fn router() -> Router<ApiState> {
    Router::new()
        .route("/v1/files", get(files::list))
        .route("/v1/files/{*name}", get(files::get).put(files::put).delete(files::delete))
        .route("/v1/file-versions/{*name}", get(files::versions).delete(files::purge))
        .route("/v1/file-replicas/{*name}", get(files::replicas))
        .route("/v1/file-readers/{*name}", put(files::share).delete(files::share))
        .route("/v1/registry", get(registry::list))
        .route("/v1/registry/{name}", get(registry::show).patch(registry::annotate).delete(registry::purge))
        .route("/v1/registry/{name}/versions", get(registry::versions).post(registration::register))
        .route(
            "/v1/registry/{name}/versions/{version}",
            get(registry::version).patch(registry::annotate).delete(registry::purge),
        )
        .route("/v1/registry/{name}/aliases", get(registry::aliases))
        .route(
            "/v1/registry/{name}/aliases/{alias}",
            get(registry::alias).put(registry::set_alias).delete(registry::remove_alias),
        )
        .route("/v1/registry/{name}/aliases/{alias}/rollback", post(registry::roll_back))
        .route("/v1/registry/{name}/readers/{reader}", put(registry::share).delete(registry::share))
        .route("/v1/ledger", get(admin::status))
        .route("/v1/ledger/recover", post(admin::recover))
        .route("/v1/ledger/entries", get(admin::export).post(admin::restore))
        .route("/v1/ledger/content", post(admin::store))
}
