//! `dml leave` on a cluster's only member, which makes its directory local again.
//!
//! It uses only the directory and its socket, so it needs neither a network nor a valid certificate.

use std::{fs, sync::Arc};

use axum::{Router, http::StatusCode, routing::post};
use dml_net::{
    Db,
    db::{self, DbError, standalone},
};
use dml_store::Store;
use serde_json::json;
use tokio::sync::Notify;

use super::share::open_store;
use crate::cli::{
    attach,
    connect::Session,
    error::CliError,
    saved_cluster::{self, Machine},
};

/// The route of the directory's socket that stops `dml up`, unless there are other members.
const STOP_IF_LAST: &str = "/attach/stop-if-last-member";

/// Leaves if this member is the only one. Otherwise, returns `false` and changes nothing.
pub(super) async fn leave(session: &Session<'_>, machine: &Machine) -> Result<bool, CliError> {
    let failed = |error: DbError| CliError::failed(error.to_string());
    let data = &session.connection.data;
    let Some(holder) = attach::take_if_granted(data, STOP_IF_LAST, session.console).await? else {
        return Ok(false);
    };
    let store = open_store(data)?;
    if !is_last(&*store, machine).map_err(failed)? {
        return Ok(false);
    }
    // Tokens do not depend on the cluster key, so they would be valid when the directory is shared again. They go first,
    // so that the command can be repeated after an interruption.
    standalone::delete_tokens(store.clone()).await?;
    let directory = saved_cluster::directory(data);
    fs::remove_file(saved_cluster::file(data)).map_err(|error| CliError::file(&directory, &error))?;
    // The list keeps removed machines out for as long as the directory is shared.
    standalone::forget_machines(&*store).map_err(failed)?;
    fs::remove_dir_all(&directory).map_err(|error| CliError::file(&directory, &error))?;
    drop(store);
    holder.close().await;
    session.console.show(&json!({ "left": machine.name, "role": machine.role, "local": true }), || {
        format!(
            "This machine was the last member, so {} is local again, with all its data.\n\
             The cluster's tokens, invitations and certificates no longer work. Run `dml leave` on its workers and clients.",
            data.display()
        )
    })?;
    Ok(true)
}

/// Returns the route through which [`leave`] notifies `stop`.
pub(super) fn route(db: Db, machine: Machine, stop: Arc<Notify>) -> Router {
    let respond = move || async move {
        if !db.neighbors().is_empty() || !is_last(&*db.store(), &machine).unwrap_or(false) {
            return StatusCode::CONFLICT;
        }
        stop.notify_one();
        StatusCode::NO_CONTENT
    };
    Router::new().route(STOP_IF_LAST, post(respond))
}

fn is_last(store: &dyn Store, machine: &Machine) -> Result<bool, DbError> {
    Ok(standalone::is_only_member(store)? && !is_newcomer(store, machine)?)
}

/// Returns `true` if the member has joined a cluster, but has not met it yet.
pub(super) fn is_newcomer(store: &dyn Store, machine: &Machine) -> Result<bool, DbError> {
    Ok(!machine.dbs.is_empty() && db::is_unused(store)?)
}
