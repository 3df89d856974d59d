//! Who may do what is for administrators to say. Workers ask for whatever users want, so for new tokens and revocations a db
//! node wants to see what an administrator has shown to the worker: else whoever has a worker's certificate could become one.

use axum::http::{HeaderMap, StatusCode, header};
use dml_core::{
    Body, Kind, Scope, Token,
    node::{Claim, Request, Response},
};

use super::{Db, routes::dispatch};
use crate::{
    protocol::{clock::now, problem::Problem, secret::Secret},
    transport::identity::{Caller, Principal, admin_proof},
};

/// Refuses what a worker says in the name of another, and what changes who may do what, unless an administrator wants it.
pub(super) async fn authorize(
    db: &Db,
    caller: Option<Caller>,
    headers: &HeaderMap,
    request: &Request,
) -> Result<(), Problem> {
    let Some(Caller(Some(party @ Principal::Worker(_)))) = caller else { return Ok(()) };
    let (Request::Claim(Claim { worker, .. })
    | Request::Renew { worker, .. }
    | Request::Leave { worker, .. }) = request
    else {
        return may_say(db, headers, request).await;
    };
    if *worker == party.name() {
        return Ok(());
    }
    let detail = format!("this is of {worker}, and the certificate is that of {party}");
    Err(Problem::new(StatusCode::FORBIDDEN, "not-the-sender", detail))
}

/// Whether somebody who has shown this to a worker may say who may do what, if that is what the request is about.
async fn may_say(db: &Db, headers: &HeaderMap, request: &Request) -> Result<(), Problem> {
    let kind = if let Request::Create { body, .. } = request {
        body.kind()
    } else if let Request::Redeem { .. } = request {
        Kind::Token
    } else {
        return Ok(());
    };
    if !matches!(kind, Kind::Token | Kind::Revocation) {
        return Ok(());
    }
    if let Some(who) = administrator(db, headers, kind).await? {
        let what = if let Request::Create { body, .. } = request { body.id().short() } else { String::new() };
        tracing::info!(who, kind = kind.name(), what, "an administrator says who may do what");
        return Ok(());
    }
    let detail = "who may do what is for administrators to say, and a worker cannot show a certificate in their place: use \
                  `dml --identity admin.pem` on a machine whose clock is right, or show a token of scope admin";
    Err(Problem::new(StatusCode::FORBIDDEN, "no-administrator", detail))
}

/// The administrator who has shown this to a worker to have such a thing made, if it is one.
async fn administrator(db: &Db, headers: &HeaderMap, kind: Kind) -> Result<Option<String>, Problem> {
    if let Some(secret) = secret(headers) {
        let token = valid_token(db, &secret).await?.filter(|token| token.scope == Scope::Admin);
        return Ok(token.map(|token| format!("token {}", token.id().short())));
    }
    let Some(own) = &db.state.identity else { return Ok(None) };
    let party = own.verify_admin_proof(shown(headers), &admin_proof::creation_path(kind), now());
    Ok(party.filter(|party| own.revoked().allows(Some(*party))).map(|party| party.name()))
}

/// Refuses who is nobody: users see how a db node is when they show a token, for it is what watches a cluster.
pub(super) async fn authorize_metrics(
    db: &Db,
    caller: Option<Caller>,
    headers: &HeaderMap,
) -> Result<(), Problem> {
    let is_known = db.state.identity.is_none() || caller.is_some_and(|Caller(party)| party.is_some());
    let token = match secret(headers) {
        Some(secret) if !is_known => valid_token(db, &secret).await?,
        Some(_) | None => None,
    };
    if is_known || token.is_some_and(|token| token.scope >= Scope::Read) {
        return Ok(());
    }
    let detail =
        "show a token that is good (`Authorization: Bearer dml_…`), or the certificate of an administrator";
    Err(Problem::new(StatusCode::UNAUTHORIZED, "no-token", detail))
}

fn shown(headers: &HeaderMap) -> &str {
    headers.get(header::AUTHORIZATION).and_then(|shown| shown.to_str().ok()).unwrap_or_default()
}

fn secret(headers: &HeaderMap) -> Option<Secret> {
    Secret::from_authorization(shown(headers))
}

/// The token with this secret, if it is of use now.
pub(super) async fn valid_token(db: &Db, secret: &Secret) -> Result<Option<Token>, Problem> {
    let id = Token::id_of(secret.reveal());
    let found = dispatch(db, Request::Watch { id, seen: 0, wait_ms: 0 }).await?;
    let found = if let Response::Family { entries, .. } = found { entries.into_iter().next() } else { None };
    let token = found
        .and_then(|entry| if let Some(Body::Token(token)) = entry.record.body { Some(token) } else { None });
    Ok(token.filter(|token| token.accepts(secret.reveal(), now().as_millis() as u64)))
}
