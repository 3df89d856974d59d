//! Extractors for request bodies, paths, query strings and headers.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    extract::{FromRequest, FromRequestParts, Query, rejection::QueryRejection},
    http::{header, request::Parts},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    json::{JsonBody, decode, parse},
    problem::Problem,
};
use dml_net_services::{Requester, idempotency::IdempotencyKey};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::value::RawValue;

/// Maximum size of a JSON body, and of a table that is sent for online prediction.
pub(crate) const MAX_BODY_BYTES: usize = 32 << 20;

/// An extractor for a user's JSON body, which must be an object. serde also reads a struct from an array, so `[]` would be
/// a request with all its defaults. A syntax error anywhere in the body is reported before an invalid field.
pub(crate) struct JsonObject<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonObject<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        parse::<BTreeMap<String, IgnoredAny>>(body.get())?;
        parse(body.get()).map(Self)
    }
}

/// Like [`JsonBody`], for an item of a backup. Its errors give a position instead of a path; see [`decode`].
pub(crate) struct SavedJson<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for SavedJson<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        decode(body.get().as_bytes()).map(Self)
    }
}

/// An extractor for path parameters that rejects with a [`Problem`].
pub(crate) struct PathParams<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = axum::extract::Path::<T>::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| Problem::of(ErrorCode::BadName, error.body_text()))
    }
}

/// An extractor for a query string that rejects with a [`Problem`].
pub(crate) struct QueryParams<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let query: Result<Query<T>, QueryRejection> = Query::from_request_parts(parts, state).await;
        query
            .map(|Query(value)| Self(value))
            .map_err(|error| Problem::of(ErrorCode::BadQuery, error.body_text()))
    }
}

/// An extractor for the `Idempotency-Key` header.
pub(crate) struct Idempotent(pub(crate) IdempotencyKey);

impl<S: Send + Sync> FromRequestParts<S> for Idempotent {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let Some(key) = parts.headers.get("idempotency-key") else {
            return Ok(Self(IdempotencyKey::default()));
        };
        let credential = parts.headers.get(header::AUTHORIZATION).map(|credential| credential.as_bytes());
        // A client may renew its token from the identity provider between two attempts.
        let user = parts.extensions.get::<Requester>().filter(|user| user.is_single_sign_on());
        let account =
            user.and_then(|user| Some(format!("{}:{}", user.actor.owner, user.credential.as_ref()?)));
        let credential = account.as_ref().map(String::as_bytes).or(credential);
        IdempotencyKey::new(key.to_str().unwrap_or_default(), credential).map(Self)
    }
}

/// The query of a write. Any parameter is rejected, since ignoring `version` or `expect` would change too much.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParameters {}

/// The query of a read of the ledger.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StaleQuery {
    #[serde(default)]
    pub(crate) stale: bool,
}

/// The query parameters of one deployment, task or run.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ShowQuery {
    wait: Option<String>,
    #[serde(default)]
    pub(crate) stale: bool,
}

impl ShowQuery {
    pub(crate) fn wait(&self) -> Result<Duration, Problem> {
        self.wait.as_deref().map_or(Ok(Duration::ZERO), parse_wait)
    }
}

/// Parses a duration such as `30s`, `500ms` or `30` (seconds), and caps it at five minutes.
pub(crate) fn parse_wait(text: &str) -> Result<Duration, Problem> {
    let (number, unit_ms) = match (text.strip_suffix("ms"), text.strip_suffix('s')) {
        (Some(number), _) => (number, 1),
        (None, Some(number)) => (number, 1000),
        (None, None) => (text, 1000),
    };
    let invalid = || {
        Problem::of(ErrorCode::BadWait, format!("wait must be a duration such as 30s or 500ms, not '{text}'"))
    };
    let ms: u64 = number.parse::<u32>().map(|n| u64::from(n) * unit_ms).map_err(|_| invalid())?;
    Ok(Duration::from_millis(ms.min(300_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_must_be_an_object() {
        #[derive(Deserialize)]
        struct Body {
            name: String,
        }
        let read = async |json: &'static str| {
            let request = axum::extract::Request::builder().header(header::CONTENT_TYPE, "application/json");
            let body = JsonObject::<Body>::from_request(request.body(json.into()).unwrap(), &()).await;
            body.map(|JsonObject(body)| body.name).map_err(|problem| problem.code)
        };
        assert_eq!(read(r#"{"name": "a"}"#).await, Ok("a".into()));
        assert_eq!(read(r#"["a"]"#).await, Err("bad-field".into()));
    }

    #[test]
    fn waits_have_units_and_a_limit() {
        let ms = |text| parse_wait(text).map(|wait| wait.as_millis());
        assert_eq!((ms("30s"), ms("500ms"), ms("2")), (Ok(30_000), Ok(500), Ok(2_000)));
        assert_eq!(ms("4000000000s"), Ok(300_000));
        assert!(["", "s", "-1s", "1h", "1.5s"].iter().all(|bad| parse_wait(bad).is_err()));
    }
}
