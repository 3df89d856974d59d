//! `/v1/tokens`: who is known as a user. A cluster without certificates answers everybody, and keeps no tokens: one that
//! somebody made there could be of use later, when it has certificates.

use std::time::Duration;

use axum::{
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use dml_core::{
    Body, Digest, Kind, Token,
    node::{RecordEntry, Request, Response},
};

use super::{
    extract::{JsonBody, QueryParams, check_name},
    idempotency::IdempotencyKey,
    lookup::{db_request, db_request_as, resolve_id, unexpected_response},
    pagination::{PageResponse, fetch_page},
    state::ApiState,
};
use crate::{
    protocol::{
        clock::now,
        json::Json,
        problem::Problem,
        secret::Secret,
        view::{NewToken, Paging, TokenView},
    },
    transport::identity::admin_proof,
};

pub(super) async fn create(
    State(api): State<ApiState>,
    key: IdempotencyKey,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewToken>,
) -> Result<(StatusCode, Json<TokenView>), Problem> {
    require_authentication(&api)?;
    let label = check_name(&new.label)?;
    let created = now();
    let expires = new.expires_in.as_deref().map(lifetime).transpose()?.map(|life| created + life);
    let millis = |time: Duration| time.as_millis() as u64;
    api.idempotency.register(&key, &("token", &new))?;
    let key = key.name();
    if let Some(key) = &key
        && let Some(id) = others(&api, key, None).await?
    {
        return Err(made(id));
    }
    let secret = Secret::random().map_err(|_| Problem::internal("the system has no randomness"))?;
    let token = Token::new(secret.reveal(), new.scope, expires.map(millis));
    let view = TokenView {
        id: token.id(),
        label: Some(label.clone()),
        scope: token.scope,
        created_ms: millis(created),
        expires_ms: token.expires_ms,
        secret: Some(secret),
    };
    // The name that is given last is the one that people see.
    for name in key.iter().chain([&label]) {
        let create = Request::Create { body: Body::Token(token.clone()), name: Some(name.clone()) };
        db_request_as(&api, create, admin_proof::credential(&headers)).await?;
    }
    // Of those that are made at the same time one may stay: rather none than two, of which one is known to nobody.
    if let Some(key) = &key
        && let Some(id) = others(&api, key, Some(token.id())).await?
    {
        db_request(&api, Request::Delete { id: token.id(), name: None }).await?;
        return Err(made(id));
    }
    Ok((StatusCode::CREATED, Json(view)))
}

/// A token that was made with a key, beside the own one.
async fn others(api: &ApiState, key: &str, own: Option<Digest>) -> Result<Option<Digest>, Problem> {
    let mut after = None;
    loop {
        let request = Request::List { kind: Kind::Token, after, limit: 1000, search: None };
        let Response::Page { entries, next } = db_request(api, request).await? else {
            return Err(unexpected_response());
        };
        let found =
            entries.iter().find(|entry| Some(entry.id) != own && entry.record.names.0.contains_key(key));
        if found.is_some() || next.is_none() {
            return Ok(found.map(|entry| entry.id));
        }
        after = next;
    }
}

fn made(id: Digest) -> Problem {
    let detail = format!(
        "a token was made with this Idempotency-Key, and its secret is told once: if the answer was lost, `dml token rm {}`, \
         and ask again",
        id.short()
    );
    Problem::conflict("token-made", detail)
}

pub(super) async fn list(
    State(api): State<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<TokenView>, Problem> {
    require_authentication(&api)?;
    let (entries, next) = fetch_page(&api, Kind::Token, &paging).await?;
    let items = entries.into_iter().filter_map(view).collect();
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn delete(
    State(api): State<ApiState>,
    Path(id): Path<String>,
) -> Result<StatusCode, Problem> {
    require_authentication(&api)?;
    let id = resolve_id(&api, Kind::Token, &id).await?;
    db_request(&api, Request::Delete { id, name: None }).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn require_authentication(api: &ApiState) -> Result<(), Problem> {
    let detail = "this cluster answers everybody: tokens and revocations are for one with certificates, see `dml cluster init`";
    api.worker.options.guarded.then_some(()).ok_or_else(|| Problem::conflict("no-certificates", detail))
}

fn view(entry: RecordEntry) -> Option<TokenView> {
    let label = entry.record.names.latest().map(Into::into);
    let Some(Body::Token(token)) = entry.record.body else { return None };
    let Token { scope, expires_ms, .. } = token;
    Some(TokenView { id: entry.id, label, scope, created_ms: entry.created_ms, expires_ms, secret: None })
}

/// `30d`, `12h`, `90m` or `60s`.
fn lifetime(text: &str) -> Result<Duration, Problem> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 24 * 3600)];
    let read = || {
        let (_, seconds) = units.iter().find(|(unit, _)| text.ends_with(*unit))?;
        let count = text[..text.len() - 1].parse::<u32>().ok().filter(|count| *count > 0)?;
        Some(Duration::from_secs(u64::from(count) * seconds))
    };
    let detail = || format!("a token expires in a time such as 30d, 12h, 90m or 60s, not '{text}'");
    read().ok_or_else(|| Problem::unprocessable("bad-lifetime", detail()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_have_units() {
        let seconds = |text| lifetime(text).map(|life| life.as_secs()).ok();
        assert_eq!(["30d", "12h", "90m", "60s"].map(seconds), [2_592_000, 43_200, 5_400, 60].map(Some));
        assert_eq!(["", "d", "30", "-1d", "0s", "1.5h", "5000000000d", "1é"].map(seconds), [None; 8]);
    }
}
