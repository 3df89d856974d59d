//! Authentication and authorization of API requests, in a cluster with certificates. Administrators present a
//! client certificate, and other users a token.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body as HttpBody,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::{Body, Digest, ErrorCode, Record, Revocation, Scope, Token, node};
use dml_net_protocol::{
    backup::BACKUP,
    clock::now,
    problem::Problem,
    routes::{LOG_SEARCH, NODE_LOG_SEARCH},
    secret::Secret,
};
use dml_net_transport::identity::{Caller, Principal, revoked_response};
use futures_util::StreamExt;

use super::{
    lookup::{db_request, is_disconnected, unexpected_response},
    requester::Requester,
    state::ApiState,
};

/// Paths that need no authentication.
const PUBLIC_PATHS: [&str; 4] = ["/healthz", "/readyz", "/v2/health/live", "/v2/health/ready"];

/// The author of changes in a cluster without authentication.
const ANONYMOUS: &str = "anonymous";

/// The age that the record of a credential may have.
#[derive(Clone, Copy)]
enum Freshness {
    /// A few seconds.
    Recent,
    /// Some minutes, if the db nodes do not respond.
    StaleInOutage,
}

/// Authenticates a request. Returns its user if it may proceed, or else the error response.
pub(super) async fn authorize(
    api: &ApiState,
    caller: Option<Extension<Caller>>,
    (method, path, headers): (&Method, &str, &HeaderMap),
) -> Result<Requester, Response> {
    let anonymous = |scope| Requester::new(None, ANONYMOUS, scope);
    if !api.worker.options.guarded {
        return Ok(anonymous(Scope::Admin));
    }
    if PUBLIC_PATHS.contains(&path) {
        return Ok(anonymous(Scope::Read));
    }
    if path == NODE_LOG_SEARCH {
        return reject_unless_db_node(api, caller).await.map_or_else(|| Ok(anonymous(Scope::Read)), Err);
    }
    let needed = required_scope(method, path);
    let freshness = if is_online_path(path) { Freshness::StaleInOutage } else { Freshness::Recent };
    let accepts = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_browser = accepts.is_some_and(|accept| accept.contains("text/html"));
    let granted = match caller {
        Some(Extension(Caller(Some(principal @ Principal::Admin(_))))) => {
            match is_revoked(api, principal, freshness).await {
                Ok(false) => Ok(Requester::new(None, principal.name(), Scope::Admin)),
                Ok(true) => return Err(revoked_response(Some(principal))),
                Err(problem) => Err(problem),
            }
        }
        Some(_) | None => token_user(api, headers, freshness).await,
    };
    match granted {
        Ok(user) => require_scope(&user, needed).map(|()| user).map_err(IntoResponse::into_response),
        Err(problem) => {
            let is_unauthenticated = problem.status == StatusCode::UNAUTHORIZED;
            let mut response = problem.into_response();
            if is_unauthenticated {
                // A Basic challenge makes a browser prompt for the token.
                let challenge = if is_browser { "Basic realm=\"dml\", charset=\"UTF-8\"" } else { "Bearer" };
                response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
            Err(response)
        }
    }
}

/// Fails if the user's scope does not include `needed`.
pub(super) fn require_scope(user: &Requester, needed: Scope) -> Result<(), Problem> {
    if user.scope >= needed {
        return Ok(());
    }
    let granted = user.scope.name();
    let needed = needed.name();
    let detail = format!(
        "this token has scope {granted}, but the request requires {needed}: ask an administrator for another \
         token (`dml token add --scope {needed}`)"
    );
    Err(Problem::of(ErrorCode::OutOfScope, detail))
}

/// Returns an error response unless the caller has a db node's certificate that is not revoked.
async fn reject_unless_db_node(api: &ApiState, caller: Option<Extension<Caller>>) -> Option<Response> {
    let Some(Extension(Caller(Some(principal @ Principal::Db(_))))) = caller else {
        let detail = format!("only db nodes may access {NODE_LOG_SEARCH}: administrators use {LOG_SEARCH}");
        return Some(Problem::of(ErrorCode::NotANode, detail).into_response());
    };
    match is_revoked(api, principal, Freshness::Recent).await {
        Ok(false) => None,
        Ok(true) => Some(revoked_response(Some(principal))),
        Err(problem) => Some(problem.into_response()),
    }
}

/// Runs an event stream on behalf of `user`. With authentication it ends after [`MAX_STREAM_LIFETIME`], so that the
/// client reconnects and is authorized again.
pub(super) fn authorize_stream(api: &ApiState, user: Requester, response: Response) -> Response {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "text/event-stream") {
        return response;
    }
    let response = response.map(|events| user.stream(events));
    if !api.worker.options.guarded {
        return response;
    }
    response.map(|events| {
        HttpBody::from_stream(events.into_data_stream().take_until(tokio::time::sleep(MAX_STREAM_LIFETIME)))
    })
}

/// Maximum duration of an event stream in a cluster with authentication.
const MAX_STREAM_LIFETIME: Duration = Duration::from_secs(60);

/// Returns the scope that a request requires.
fn required_scope(method: &Method, path: &str) -> Scope {
    let is_read = [Method::GET, Method::HEAD].contains(method);
    let is_inference = method == Method::POST && is_inference_path(path);
    let is_admin_route =
        ["/v1/tokens", "/v1/revocations", "/v1/logs"].iter().any(|prefix| path.starts_with(prefix));
    let changes_cluster =
        !is_read && ["/v1/ledger/", "/v1/cluster/", BACKUP].iter().any(|prefix| path.starts_with(prefix));
    if is_admin_route || changes_cluster || path == "/logs" {
        Scope::Admin
    } else if is_read || is_inference {
        Scope::Read
    } else {
        Scope::Write
    }
}

/// Returns `true` if a `POST` to this path only uses a model, and stores nothing.
fn is_inference_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    matches!(
        segments[..],
        ["v1", "models", .., "predict" | "evaluate"]
            | ["v1", "ml-distributed", "predict" | "evaluate"]
            | ["v1", "deployments", _, "predict" | "invocations"]
            | ["v2", "models", .., "infer"]
            // The console's prediction forms.
            | ["models" | "deployments", _]
    )
}

/// Returns `true` for the routes of deployments that must work without db nodes.
fn is_online_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    matches!(
        segments[..],
        ["v2", ..] | ["v1", "deployments", _, "predict" | "invocations" | "ping" | "health"]
    )
}

/// Authenticates the request's token and returns its user.
async fn token_user(api: &ApiState, headers: &HeaderMap, freshness: Freshness) -> Result<Requester, Problem> {
    let credential = headers.get(header::AUTHORIZATION).ok_or_else(|| {
        let detail = "authentication required: provide a token (--token or DML_TOKEN; `Authorization: \
                      Bearer dml_…`) or an administrator's certificate (--identity admin.pem)";
        Problem::of(ErrorCode::NoToken, detail)
    })?;
    let secret = credential.to_str().ok().and_then(Secret::from_authorization);
    let record = match &secret {
        Some(secret) => credential_record(api, Token::id_of(secret.reveal()), freshness).await?,
        None => None,
    };
    let user = record.zip(secret).and_then(|(record, secret)| {
        let token = record.body.as_ref()?.as_token()?;
        let label = record.names.latest().unwrap_or("token");
        let is_valid = token.accepts(secret.reveal(), now().as_millis() as u64);
        is_valid.then(|| Requester::new(record.names.metadata().owner(), label, token.scope))
    });
    user.ok_or_else(|| {
        Problem::of(
            ErrorCode::UnknownToken,
            "this token is unknown, revoked or expired: ask an administrator for another one",
        )
    })
}

/// Returns `true` if the principal's certificate is revoked.
async fn is_revoked(api: &ApiState, principal: Principal, freshness: Freshness) -> Result<bool, Problem> {
    let revocation = Revocation { holder: principal.name() };
    let record = credential_record(api, revocation.id(), freshness).await?;
    Ok(record.is_some_and(|record| matches!(record.body, Some(Body::Revocation(_)))))
}

/// Returns the record of a token or a revocation.
async fn credential_record(
    api: &ApiState,
    id: Digest,
    freshness: Freshness,
) -> Result<Option<Arc<Record>>, Problem> {
    let fetch = async {
        match db_request(api, node::Request::Watch { id, seen: 0, wait_ms: 0 }).await {
            Ok(node::Response::Family { entries, .. }) => {
                Ok(entries.into_iter().next().map(|entry| Arc::new(entry.record)))
            }
            Ok(_) => Err(unexpected_response()),
            Err(problem) if problem.status == StatusCode::NOT_FOUND => Ok(None),
            Err(problem) => Err(problem),
        }
    };
    match freshness {
        Freshness::Recent => api.credentials.get_or_fetch(id, fetch).await,
        Freshness::StaleInOutage => api.credentials.get_or_stale(id, || is_disconnected(api), fetch).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_requires_the_least_privilege() {
        for (method, path, scope) in [
            (Method::GET, "/v1/datasets", Scope::Read),
            (Method::HEAD, "/v1/kinds", Scope::Read),
            (Method::POST, "/v1/models/best/predict", Scope::Read),
            (Method::POST, "/v1/models/best/evaluate", Scope::Read),
            (Method::POST, "/v1/ml-distributed/predict", Scope::Read),
            (Method::POST, "/v1/ml-distributed/evaluate", Scope::Read),
            (Method::POST, "/v1/ml-distributed/fit", Scope::Write),
            (Method::POST, "/models/best", Scope::Read),
            (Method::POST, "/models/best/anything", Scope::Write),
            (Method::POST, "/v1/deployments/a/predict", Scope::Read),
            (Method::POST, "/v1/deployments/a/invocations", Scope::Read),
            (Method::POST, "/v2/models/a/infer", Scope::Read),
            (Method::POST, "/v2/models/a/versions/1/infer", Scope::Read),
            (Method::POST, "/deployments/a", Scope::Read),
            (Method::POST, "/deployments", Scope::Write),
            (Method::POST, "/deployments/a/rollback", Scope::Write),
            (Method::PUT, "/v1/deployments/predict", Scope::Write),
            (Method::POST, "/v1/deployments/predict/rollback", Scope::Write),
            (Method::POST, "/v1/deployments/a/tasks", Scope::Write),
            (Method::POST, "/v1/predictions", Scope::Write),
            (Method::POST, "/v1/datasets/predict", Scope::Write),
            (Method::DELETE, "/v1/trainings/a", Scope::Write),
            (Method::PUT, "/v1/nowhere", Scope::Write),
            (Method::GET, "/v1/cluster/replication", Scope::Read),
            (Method::POST, "/v1/cluster/remove", Scope::Admin),
            (Method::POST, "/v1/cluster/rebalance", Scope::Admin),
            (Method::GET, "/v1/tokens", Scope::Admin),
            (Method::DELETE, "/v1/tokens/a", Scope::Admin),
            (Method::POST, "/v1/revocations", Scope::Admin),
            (Method::GET, "/v1/logs", Scope::Admin),
            (Method::POST, "/v1/logs/search", Scope::Admin),
            (Method::GET, "/logs", Scope::Admin),
            (Method::GET, "/v1/ledger/entries", Scope::Read),
            (Method::POST, "/v1/ledger/entries", Scope::Admin),
            (Method::POST, "/v1/ledger/recover", Scope::Admin),
            (Method::PUT, "/v1/files/v1/models/a/predict", Scope::Write),
            (Method::GET, "/jobs", Scope::Read),
        ] {
            assert_eq!(required_scope(&method, path), scope, "{method} {path}");
        }
    }
}
