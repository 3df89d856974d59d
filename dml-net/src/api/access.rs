//! Who may ask a worker for what, once it shows who it is itself: administrators by their certificate, others by a token.

use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use axum::{
    Extension,
    body::Body as HttpBody,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::{Body, Digest, Revocation, Scope, Token, node};
use futures_util::StreamExt;

use super::{
    lookup::{db_request, unexpected_response},
    state::ApiState,
};
use crate::{
    protocol::{clock::now, problem::Problem, secret::Secret},
    transport::identity::{Caller, Principal, revoked_response},
};

/// What anybody may ask.
const OPEN: [&str; 2] = ["/healthz", "/readyz"];

/// The answer to who may not ask this.
pub(super) async fn reject_unauthorized(
    api: &ApiState,
    caller: Option<Extension<Caller>>,
    (method, path, headers): (&Method, &str, &HeaderMap),
) -> Option<Response> {
    if !api.worker.options.guarded || OPEN.contains(&path) {
        return None;
    }
    let needed = needed(method, path);
    let accepts = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let for_people = accepts.is_some_and(|accept| accept.contains("text/html"));
    let granted = match caller {
        Some(Extension(Caller(Some(party @ Principal::Admin(_))))) => {
            match api.credentials.is_revoked(api, party).await {
                Ok(false) => Ok(Scope::Admin),
                Ok(true) => return Some(revoked_response(Some(party))),
                Err(problem) => Err(problem),
            }
        }
        Some(_) | None => granted(api, headers).await,
    };
    match granted {
        Ok(granted) if granted >= needed => None,
        Ok(granted) => {
            let (may, takes) = (granted.name(), needed.name());
            let detail = format!(
                "this token is for {may}, and this takes {takes}: ask an administrator for another one (`dml token add \
                 --scope {takes}`)"
            );
            Some(Problem::new(StatusCode::FORBIDDEN, "out-of-scope", detail).into_response())
        }
        Err(problem) => {
            let unknown = problem.status == StatusCode::UNAUTHORIZED;
            let mut answer = problem.into_response();
            if unknown {
                // A browser asks its user for the token then.
                let how = if for_people { "Basic realm=\"dml\", charset=\"UTF-8\"" } else { "Bearer" };
                answer.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(how));
            }
            Some(answer)
        }
    }
}

/// Who watches something is asked again from time to time who he is: clients come back by themselves.
pub(super) fn limit_stream_lifetime(api: &ApiState, answer: Response) -> Response {
    let is_watched =
        answer.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
    if !api.worker.options.guarded || !is_watched {
        return answer;
    }
    answer.map(|events| {
        HttpBody::from_stream(events.into_data_stream().take_until(tokio::time::sleep(WATCHED)))
    })
}

/// How long events go on in a cluster that knows its users.
const WATCHED: Duration = Duration::from_secs(60);

/// What a request takes.
fn needed(method: &Method, path: &str) -> Scope {
    let looks = [Method::GET, Method::HEAD].contains(method);
    let predicts = method == Method::POST
        && (path.starts_with("/v1/models/") && (path.ends_with("/predict") || path.ends_with("/evaluate"))
            || ["/v1/ml-distributed/predict", "/v1/ml-distributed/evaluate"].contains(&path)
            // The console's form to try a model.
            || path.starts_with("/models/"));
    let ours = ["/v1/tokens", "/v1/revocations", "/v1/logs"].iter().any(|start| path.starts_with(start));
    if ours || path == "/logs" {
        Scope::Admin
    } else if looks || predicts {
        Scope::Read
    } else {
        Scope::Write
    }
}

/// What the token in a request is for.
async fn granted(api: &ApiState, headers: &HeaderMap) -> Result<Scope, Problem> {
    let unknown = |code, detail: &str| Problem::new(StatusCode::UNAUTHORIZED, code, detail);
    let shown = headers.get(header::AUTHORIZATION).ok_or_else(|| {
        let detail = "this cluster answers those whom it knows: show a token (--token or DML_TOKEN; `Authorization: Bearer \
                      dml_…`) or the certificate of an administrator (--identity admin.pem)";
        unknown("no-token", detail)
    })?;
    let secret = shown.to_str().ok().and_then(Secret::from_authorization);
    let token = match &secret {
        Some(secret) => api.credentials.look_up(api, secret).await?,
        None => None,
    };
    let good =
        token.zip(secret).filter(|(token, secret)| token.accepts(secret.reveal(), now().as_millis() as u64));
    good.map(|(token, _)| token.scope).ok_or_else(|| {
        unknown(
            "unknown-token",
            "this token is unknown, revoked or expired: ask an administrator for another one",
        )
    })
}

/// The tokens and certificates that were shown to this worker lately: what is stored under their ids.
#[derive(Default)]
pub(super) struct CredentialCache(Mutex<HashMap<Digest, (Instant, Option<Body>)>>);

/// How long what a db node said of one is taken for true: one that is revoked works for so long at most.
const FRESH: Duration = Duration::from_secs(5);

/// How many are remembered.
const MOST: usize = 1024;

impl CredentialCache {
    /// The token that may have this secret, if there is one.
    async fn look_up(&self, api: &ApiState, secret: &Secret) -> Result<Option<Token>, Problem> {
        let body = self.body(api, Token::id_of(secret.reveal())).await?;
        Ok(if let Some(Body::Token(token)) = body { Some(token) } else { None })
    }

    /// Whether the certificate of somebody was revoked.
    async fn is_revoked(&self, api: &ApiState, party: Principal) -> Result<bool, Problem> {
        let revocation = Revocation { holder: party.name() };
        Ok(matches!(self.body(api, revocation.id()).await?, Some(Body::Revocation(_))))
    }

    async fn body(&self, api: &ApiState, id: Digest) -> Result<Option<Body>, Problem> {
        if let Some((_, body)) = self.lock().get(&id).filter(|(at, _)| at.elapsed() < FRESH) {
            return Ok(body.clone());
        }
        let asked = Instant::now();
        let question = node::Request::Watch { id, seen: 0, wait_ms: 0 };
        let body = match db_request(api, question).await {
            Ok(node::Response::Family { entries, .. }) => {
                entries.into_iter().next().and_then(|entry| entry.record.body)
            }
            Ok(_) => return Err(unexpected_response()),
            Err(problem) if problem.status == StatusCode::NOT_FOUND => None,
            Err(problem) => return Err(problem),
        };
        let mut known = self.lock();
        if known.len() >= MOST {
            known.retain(|_, (at, _)| at.elapsed() < FRESH);
        }
        if known.len() < MOST {
            known.insert(id, (asked, body.clone()));
        }
        Ok(body)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<Digest, (Instant, Option<Body>)>> {
        self.0.lock().expect("nobody panics while holding it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_takes_the_least_that_it_can() {
        for (method, path, scope) in [
            (Method::GET, "/v1/datasets", Scope::Read),
            (Method::HEAD, "/v1/kinds", Scope::Read),
            (Method::POST, "/v1/models/best/predict", Scope::Read),
            (Method::POST, "/v1/models/best/evaluate", Scope::Read),
            (Method::POST, "/v1/ml-distributed/predict", Scope::Read),
            (Method::POST, "/v1/ml-distributed/evaluate", Scope::Read),
            (Method::POST, "/v1/ml-distributed/fit", Scope::Write),
            (Method::POST, "/models/best", Scope::Read),
            (Method::POST, "/v1/predictions", Scope::Write),
            (Method::POST, "/v1/datasets/predict", Scope::Write),
            (Method::DELETE, "/v1/trainings/a", Scope::Write),
            (Method::PUT, "/v1/nowhere", Scope::Write),
            (Method::GET, "/v1/tokens", Scope::Admin),
            (Method::DELETE, "/v1/tokens/a", Scope::Admin),
            (Method::POST, "/v1/revocations", Scope::Admin),
            (Method::GET, "/v1/logs", Scope::Admin),
            (Method::GET, "/logs", Scope::Admin),
            (Method::GET, "/jobs", Scope::Read),
        ] {
            assert_eq!(needed(&method, path), scope, "{method} {path}");
        }
    }
}
