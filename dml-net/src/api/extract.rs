//! Extractors and validation for request bodies, query strings and resource names.

use std::collections::BTreeMap;

use axum::extract::{FromRequest, FromRequestParts, Query, rejection::QueryRejection};
use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{
    format::{MAX_NAME_LEN, is_name_char},
    json::rejection_to_problem,
    problem::Problem,
    view::{NewPrediction, NewRequirements, RecipeOptions, WithOwner, WithRecipe, WithRequirements},
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::value::RawValue;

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

/// Like [`JsonBody`], but only for an object. serde also reads a struct from an array, so `[]` would be a request with
/// all its defaults. The routes of release 0.1.0 accept arrays, so [`JsonBody`] itself cannot reject them.
pub(super) struct JsonObject<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonObject<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        parse::<BTreeMap<String, IgnoredAny>>(body.get())?;
        parse(body.get()).map(Self)
    }
}

/// An extractor for a request with the fields of its wrappers.
pub(super) struct Extended<T>(pub(super) T);

#[derive(Deserialize)]
struct OnlyRequirements {
    requires: Option<NewRequirements>,
}

/// Reads the field `requires` of a JSON body, and the remaining fields as a `T`.
impl<S: Send + Sync> FromRequest<S> for Extended<WithRequirements<NewPrediction>> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let (request, only) = split_fields::<_, OnlyRequirements>(&body, &["requires"])?;
        Ok(Self(WithRequirements::new(request, only.and_then(|only| only.requires).unwrap_or_default())))
    }
}

/// Reads the field `requires` and the recipe's options from a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Extended<WithRequirements<WithRecipe<T>>> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let names = [&RecipeOptions::FIELDS[..], &["requires"]].concat();
        let (request, options) = split_fields::<T, RecipeOptions>(&body, &names)?;
        let requires = if options.is_some() { parse::<OnlyRequirements>(body.get())?.requires } else { None };
        Ok(Self(WithRequirements::new(
            WithRecipe::new(request, options.unwrap_or_default()),
            requires.unwrap_or_default(),
        )))
    }
}

/// Reads the field `owner` of a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Extended<WithOwner<T>> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        #[derive(Deserialize)]
        struct OnlyOwner {
            owner: Option<String>,
        }
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let (token, only) = split_fields::<T, OnlyOwner>(&body, &["owner"])?;
        Ok(Self(WithOwner::new(token, only.and_then(|only| only.owner))))
    }
}

/// Parses an object without the fields `names` as a `T`, and also as an `E` if it has any of them. `serde(flatten)`
/// would drop the field's path and the list of valid fields from the error messages.
fn split_fields<T: DeserializeOwned, E: DeserializeOwned>(
    body: &RawValue,
    names: &[&str],
) -> Result<(T, Option<E>), Problem> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(body.get()).unwrap_or_default();
    let count = fields.len();
    fields.retain(|name, _| !names.contains(&name.as_str()));
    // `T` lists only its own fields as valid.
    let list_all_fields = |mut problem: Problem| {
        const LIST: &str = "`, expected one of ";
        if let Some((path, rest)) = problem.detail.split_once(": unknown field `")
            && let Some((name, valid)) = rest.split_once(LIST)
            && path.ends_with(&format!(": {name}"))
        {
            problem.detail = format!("{path}: unknown field `{name}{LIST}`{}`, {valid}", names.join("`, `"));
        }
        problem
    };
    if fields.len() == count {
        return Ok((parse(body.get()).map_err(list_all_fields)?, None));
    }
    let extra = parse(body.get())?;
    let others = serde_json::to_string(&fields).expect("the fields are valid JSON");
    Ok((parse(&others).map_err(list_all_fields)?, Some(extra)))
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Problem> {
    let parsed = axum::Json::from_bytes(json.as_bytes());
    parsed.map(|axum::Json(value)| value).map_err(|rejection| rejection_to_problem(&rejection))
}

/// An extractor for path parameters that rejects with a [`Problem`].
pub(super) struct PathParams<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut axum::http::request::Parts, state: &S) -> Result<Self, Problem> {
        let path = axum::extract::Path::<T>::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| Problem::of(ErrorCode::BadName, error.body_text()))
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
            .map_err(|error| Problem::of(ErrorCode::BadQuery, error.body_text()))
    }
}

/// The query of a write. Any parameter is rejected, since ignoring `version` or `expect` would change too much.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}

/// Parses a duration such as `30s`, `500ms` or `30` (seconds), and caps it at five minutes.
pub(super) fn parse_wait(text: &str) -> Result<std::time::Duration, Problem> {
    let (number, unit_ms) = match (text.strip_suffix("ms"), text.strip_suffix('s')) {
        (Some(number), _) => (number, 1),
        (None, Some(number)) => (number, 1000),
        (None, None) => (text, 1000),
    };
    let invalid = || {
        Problem::of(ErrorCode::BadWait, format!("wait must be a duration such as 30s or 500ms, not '{text}'"))
    };
    let ms: u64 = number.parse::<u32>().map(|n| u64::from(n) * unit_ms).map_err(|_| invalid())?;
    Ok(std::time::Duration::from_millis(ms.min(300_000)))
}

/// Trims a resource name and checks that it is printable, not too long, and cannot be mistaken for an ID or a path.
pub(super) fn check_name(name: &str) -> Result<String, Problem> {
    let name = name.trim();
    match name {
        "" => Err(Problem::of(ErrorCode::BadName, "the name is empty: give one, such as ?name=penguins")),
        _ if name.len() > MAX_NAME_LEN => {
            Err(Problem::of(ErrorCode::BadName, "the name is longer than 200 bytes: shorten it"))
        }
        _ if !name.chars().all(is_name_char) || name.starts_with('.') => {
            let detail = "a name may contain only letters, digits, spaces and - _ . , + ( ) = # @, and must not start with a dot";
            Err(Problem::of(ErrorCode::BadName, detail))
        }
        _ if name.parse::<Digest>().is_ok() => {
            Err(Problem::of(ErrorCode::BadName, "this name looks like an ID: choose another"))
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
