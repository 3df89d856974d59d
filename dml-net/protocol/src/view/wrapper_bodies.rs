//! Extractors for requests with the fields of their wrappers.

use std::collections::BTreeMap;

use axum::extract::FromRequest;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::{NewRequirements, RecipeOptions, WithOwner, WithRecipe, WithRequirements};
use crate::{
    json::{JsonBody, parse},
    problem::Problem,
};

#[derive(Deserialize)]
struct OnlyRequirements {
    requires: Option<NewRequirements>,
}

/// Reads the field `requires` of a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithRequirements<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let (request, only) = split_fields::<_, OnlyRequirements>(&body, &["requires"])?;
        Ok(Self::new(request, only.and_then(|only| only.requires).unwrap_or_default()))
    }
}

/// Reads the field `requires` and the recipe's options from a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithRequirements<WithRecipe<T>> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let names = [&RecipeOptions::FIELDS[..], &["requires"]].concat();
        let (request, options) = split_fields::<T, RecipeOptions>(&body, &names)?;
        let requires = if options.is_some() { parse::<OnlyRequirements>(body.get())?.requires } else { None };
        Ok(Self::new(WithRecipe::new(request, options.unwrap_or_default()), requires.unwrap_or_default()))
    }
}

/// Reads the field `owner` of a JSON body, and the remaining fields as a `T`.
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithOwner<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        #[derive(Deserialize)]
        struct OnlyOwner {
            owner: Option<String>,
        }
        let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
        let (token, only) = split_fields::<T, OnlyOwner>(&body, &["owner"])?;
        Ok(Self::new(token, only.and_then(|only| only.owner)))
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
