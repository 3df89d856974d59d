//! `POST /v1/join`: a certificate for a machine that has a token which is good once. The token is gone, on as many nodes as
//! keep a write, before the certificate leaves.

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
    Json(joining): Json<JoinRequest>,
) -> Result<Json<JoinResponse>, Problem> {
    let Some(key) = &db.state.key else {
        let detail =
            "this db node does not have the cluster's key: join at one that was started with cluster.pem";
        return Err(Problem::conflict("no-key", detail));
    };
    let point = parse_public_key(&joining.key).ok_or_else(|| {
        let detail = "the key is a point of the curve P-256, uncompressed, in hexadecimal digits";
        Problem::unprocessable("bad-key", detail)
    })?;
    let id = Token::id_of(joining.secret.reveal());
    // A token that is not good for this is not used up by it.
    let good = match authorization::valid_token(&db, &joining.secret).await? {
        Some(token) => fits(token.scope, joining.role).map(|()| true)?,
        None => false,
    };
    let redeemed = good && dispatch(&db, Request::Redeem { id }).await? == Response::Done;
    if !redeemed {
        let detail = "this token is unknown, used or expired: ask an administrator for another one";
        return Err(Problem::new(StatusCode::FORBIDDEN, "unknown-token", detail));
    }
    let party = match joining.role {
        Role::Db => Principal::db(),
        Role::Worker => Principal::worker(),
    };
    let certificates = key.certify_key(party, &point, &joining.addresses);
    let certificates = certificates.map_err(|error| Problem::internal(error.to_string()))?;
    tracing::info!(name = %party.name(), token = %id.short(), "a machine joins with a token");
    Ok(Json(JoinResponse { certificates }))
}

fn fits(scope_of_token: Scope, role: Role) -> Result<(), Problem> {
    if scope_of_token == scope(role) {
        return Ok(());
    }
    let (is, takes) = (scope_of_token.name(), scope(role).name());
    let detail = format!("this token is for {is}, and this takes one for {takes}");
    Err(Problem::new(StatusCode::FORBIDDEN, "out-of-scope", detail))
}
