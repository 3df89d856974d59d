//! Extractors and validation for request bodies, query strings and resource names.

use std::collections::BTreeMap;

use axum::extract::{FromRequest, FromRequestParts, Query, rejection::QueryRejection};
use dml_core::Digest;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::protocol::{
    format::{MAX_NAME_LEN, is_name_char},
    json::rejection_to_problem,
    problem::Problem,
    view::{NewRequirements, WithRequirements},
};

/// Maximum size of a JSON body, and of a table that is sent for online prediction.
pub(super) const MAX_BODY_BYTES: usize = 32 << 20;

/// An extractor for a JSON body that rejects with a [`Problem`].
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        match axum::Json::<T>::from_request(request, state).await {
            Ok(axum::Json(value)) => Ok(Self(value)),
            Err(rejection) => Err(rejection_to_problem(&rejection)),
        }
    }
}

/// Reads the field `requires` of a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithRequirements<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        // `serde(flatten)` would drop the field's path and the list of valid fields from the error messages.
        fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Problem> {
            let parsed = axum::Json::from_bytes(json.as_bytes());
            parsed.map(|axum::Json(value)| value).map_err(|rejection| rejection_to_problem(&rejection))
        }
        #[derive(Deserialize)]
        struct OnlyRequirements {
            requires: Option<NewRequirements>,
        }
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(body.get()).unwrap_or_default();
        if fields.remove("requires").is_none() {
            return Ok(Self::new(parse(body.get())?, NewRequirements::default()));
        }
        let OnlyRequirements { requires } = parse(body.get())?;
        let others = serde_json::to_string(&fields).expect("the fields are valid JSON");
        Ok(Self::new(parse(&others)?, requires.unwrap_or_default()))
    }
}

/// An extractor for a query string that rejects with a [`Problem`].
pub(super) struct QueryParams<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut axum::http::request::Parts, state: &S) -> Result<Self, Problem> {
        let query: Result<Query<T>, QueryRejection> = Query::from_request_parts(parts, state).await;
        query
            .map(|Query(value)| Self(value))
            .map_err(|error| Problem::bad_request("bad-query", error.body_text()))
    }
}

/// Parses a duration such as `30s`, `500ms` or `30` (seconds), and caps it at five minutes.
pub(super) fn parse_wait(text: &str) -> Result<std::time::Duration, Problem> {
    let (number, unit_ms) = match (text.strip_suffix("ms"), text.strip_suffix('s')) {
        (Some(number), _) => (number, 1),
        (None, Some(number)) => (number, 1000),
        (None, None) => (text, 1000),
    };
    let invalid = || {
        Problem::bad_request(
            "bad-wait",
            format!("wait must be a duration such as 30s or 500ms, not '{text}'"),
        )
    };
    let ms: u64 = number.parse::<u32>().map(|n| u64::from(n) * unit_ms).map_err(|_| invalid())?;
    Ok(std::time::Duration::from_millis(ms.min(300_000)))
}

/// Trims a resource name and checks that it is printable, not too long, and cannot be mistaken for an ID or a path.
pub(super) fn check_name(name: &str) -> Result<String, Problem> {
    let name = name.trim();
    match name {
        "" => Err(Problem::bad_request("bad-name", "the name is empty: give one, such as ?name=penguins")),
        _ if name.len() > MAX_NAME_LEN => {
            Err(Problem::bad_request("bad-name", "the name is longer than 200 bytes: shorten it"))
        }
        _ if !name.chars().all(is_name_char) || name.starts_with('.') => {
            let detail = "a name may contain only letters, digits, spaces and - _ . , + ( ) = # @, and must not start with a dot";
            Err(Problem::bad_request("bad-name", detail))
        }
        _ if name.parse::<Digest>().is_ok() => {
            Err(Problem::bad_request("bad-name", "this name looks like an ID: choose another"))
        }
        _ => Ok(name.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected() {
        assert_eq!(check_name(" my table (2).csv ").as_deref(), Ok("my table (2).csv"));
        let id = Digest::of(b"").to_string();
        for bad in
            ["", "..", ".hidden", "a/b", "a\u{1b}[31m", "<script>", "a\nb", "%2f", &"x".repeat(201), &id]
        {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn waits_have_units_and_a_limit() {
        let ms = |text| parse_wait(text).map(|wait| wait.as_millis());
        assert_eq!((ms("30s"), ms("500ms"), ms("2")), (Ok(30_000), Ok(500), Ok(2_000)));
        assert_eq!(ms("4000000000s"), Ok(300_000));
        assert!(["", "s", "-1s", "1h", "1.5s"].iter().all(|bad| parse_wait(bad).is_err()));
    }
}
