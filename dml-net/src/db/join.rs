//! The `POST /v1/join` handler, which exchanges a single-use token for a certificate. The token's deletion
//! reaches a write quorum before the certificate is returned.

use axum::{extract::State, http::StatusCode};
use dml_core::{
    Scope, Token,
    node::{Request, Response},
};

use super::{Db, authorization, routes::dispatch};
use crate::{
    protocol::{json::Json, problem::Problem, view::Role},
    transport::identity::{
        Principal,
        join::{JoinRequest, JoinResponse, parse_public_key, scope},
    },
};

pub(super) async fn join(
    State(db): State<Db>,
    Json(request): Json<JoinRequest>,
) -> Result<Json<JoinResponse>, Problem> {
    let Some(key) = &db.state.key else {
        let detail =
            "this db node does not have the cluster's key: join through one started with cluster.pem";
        return Err(Problem::conflict("no-key", detail));
    };
    let public_key = parse_public_key(&request.key).ok_or_else(|| {
        let detail = "the key must be an uncompressed P-256 point in hexadecimal";
        Problem::unprocessable("bad-key", detail)
    })?;
    let id = Token::id_of(request.secret.reveal());
    // Check the scope first, so that a token for another role is not consumed.
    let is_valid = match authorization::valid_token(&db, &request.secret).await? {
        Some(token) => check_scope(token.scope, request.role).map(|()| true)?,
        None => false,
    };
    let redeemed = is_valid && dispatch(&db, Request::Redeem { id }).await? == Response::Done;
    if !redeemed {
        let detail = "this token is unknown, used or expired: ask an administrator for another one";
        return Err(Problem::new(StatusCode::FORBIDDEN, "unknown-token", detail));
    }
    let principal = match request.role {
        Role::Db => Principal::db(),
        Role::Worker => Principal::worker(),
    };
    let certificates = key.certify_key(principal, &public_key, &request.addresses);
    let certificates = certificates.map_err(|error| Problem::internal(error.to_string()))?;
    tracing::info!(name = %principal.name(), token = %id.short(), "machine joined with a token");
    Ok(Json(JoinResponse { certificates }))
}

fn check_scope(token_scope: Scope, role: Role) -> Result<(), Problem> {
    if token_scope == scope(role) {
        return Ok(());
    }
    let actual = token_scope.name();
    let required = scope(role).name();
    let detail = format!("this token has scope {actual}, but scope {required} is required");
    Err(Problem::new(StatusCode::FORBIDDEN, "out-of-scope", detail))
}
