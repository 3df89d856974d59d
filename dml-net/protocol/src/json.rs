//! JSON request and response bodies, with errors as problem details.

use axum::{
    body::Bytes,
    extract::{FromRequest, Request, rejection::JsonRejection},
    http::header,
    response::{IntoResponse, Response},
};
use dml_core::{ErrorCode, node};
use hyper::StatusCode;
use serde::{Serialize, de::DeserializeOwned};

use crate::problem::Problem;

/// A JSON response, or the JSON body of a request from another node.
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        // `axum::Json` uses another writer type, which would compile a second serializer for every `T`.
        let body = serde_json::to_vec(&self.0).expect("responses have string keys");
        ([(header::CONTENT_TYPE, "application/json")], body).into_response()
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        // Nodes send exactly this value. axum would also accept parameters and `+json` types.
        if request.headers().get(header::CONTENT_TYPE).is_none_or(|value| value != "application/json") {
            return Err(not_json());
        }
        let body = Bytes::from_request(request, state).await;
        let body = body.map_err(|error| {
            Problem::of(ErrorCode::BadBody, error.body_text()).with_status(error.status())
        })?;
        decode(&body).map(Self)
    }
}

/// Decodes JSON that DML wrote. Unlike [`parse`], it does not track the path of each field, which would compile a second
/// deserializer for every `T`.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(json).map_err(|error| malformed(&error))
}

/// Decodes a db node's response.
///
/// It is not generic, so that the parser of records is compiled in this crate. The db node and the client then share it.
#[inline(never)]
pub fn decode_response(json: &[u8]) -> Option<node::Response> {
    serde_json::from_slice(json).ok()
}

fn malformed(error: &serde_json::Error) -> Problem {
    let detail = format!("cannot read the JSON body: {error}");
    if error.is_data() {
        Problem::of(ErrorCode::BadField, detail)
    } else {
        Problem::of(ErrorCode::BadJson, detail)
    }
}

/// Converts a rejection of axum's JSON extractor to a problem. The detail names the offending field.
fn rejection_to_problem(rejection: &JsonRejection) -> Problem {
    let status = rejection.status();
    match rejection {
        JsonRejection::JsonDataError(_) => Problem::of(ErrorCode::BadField, rejection.body_text()),
        JsonRejection::MissingJsonContentType(_) => not_json(),
        _ if status == StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::of(ErrorCode::BodyTooLarge, rejection.body_text())
        }
        JsonRejection::JsonSyntaxError(_) | JsonRejection::BytesRejection(_) | _ => {
            Problem::of(ErrorCode::BadJson, rejection.body_text())
        }
    }
}

fn not_json() -> Problem {
    let detail = "this route takes JSON: send it with content-type application/json";
    Problem::of(ErrorCode::NotJson, detail)
}

/// An extractor for a user's JSON body. Unlike [`Json`], its errors give the path of the invalid field.
pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
        match axum::Json::<T>::from_request(request, state).await {
            Ok(axum::Json(value)) => Ok(Self(value)),
            Err(rejection) => Err(rejection_to_problem(&rejection)),
        }
    }
}

/// Parses a user's JSON, with the errors of [`JsonBody`].
pub fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Problem> {
    let parsed = axum::Json::from_bytes(json.as_bytes());
    parsed.map(|axum::Json(value)| value).map_err(|rejection| rejection_to_problem(&rejection))
}

/// A resource's view, serialized as JSON.
pub struct CachedJson(pub Bytes);

impl IntoResponse for CachedJson {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejections_have_stable_codes() {
        let json = "application/json";
        for (content_type, body, status, code) in [
            ("text/plain", "[1]".to_string(), 415, "not-json"),
            ("application/json; charset=utf-8", "[1]".into(), 415, "not-json"),
            (json, "[1".into(), 400, "bad-json"),
            (json, "[1] 2".into(), 400, "bad-json"),
            (json, "[true]".into(), 422, "bad-field"),
            (json, " ".repeat(3 << 20), 413, "bad-body"),
        ] {
            let request = Request::builder().header(header::CONTENT_TYPE, content_type);
            let result = Json::<Vec<u8>>::from_request(request.body(body.into()).unwrap(), &()).await;
            let problem = result.err().unwrap();
            assert_eq!((problem.status, problem.code.as_str()), (status, code));
        }
    }
}
