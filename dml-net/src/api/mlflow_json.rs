//! The encoding of MLflow's tracking API, which is the JSON of Protocol Buffers, and its errors.

use axum::{
    body::{Body, to_bytes},
    extract::{FromRequest, FromRequestParts, Request},
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    format::abbreviate,
    json::{Json, JsonBody, parse},
    problem::Problem,
    view::Page,
};
use dml_net_transport::memory::Reservation;
use serde::{Serialize, Serializer, de::DeserializeOwned, ser::SerializeMap};
use serde_json::{Map, Value, json};

use super::extract::QueryParams;

/// The fields that are lists, for which a query string repeats its parameter.
const LISTS: [&str; 3] = ["order_by", "stages", "run_ids"];

/// The fields that are integers, which may be sent as strings.
const INTEGERS: [&str; 6] =
    ["timestamp", "step", "start_time", "end_time", "max_results", "creation_timestamp_ms"];

/// The memory for decoding and storing a request, as a multiple of that for parsing its body.
const HANDLING_FACTOR: u64 = 3;

/// Returns `true` for a path that only MLflow's clients request.
pub(super) fn is_mlflow_path(path: &str) -> bool {
    ["/api/2.0/mlflow", "/api/3.0/mlflow", "/ajax-api/", "/v1/traces"]
        .iter()
        .any(|start| path.starts_with(start))
}

/// Returns the refusal of a route of MLflow that DML does not have.
pub(super) fn unsupported(method: &Method, path: &str) -> Problem {
    let detail = format!(
        "DML does not support MLflow's {method} {}: it has experiments, runs, logged models, artifacts and registered models",
        abbreviate(path, 200)
    );
    Problem::of(ErrorCode::MethodNotAllowed, detail)
}

/// An extractor for the fields of a request: the query of a GET, or else the JSON body.
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// Decodes the fields that `T` has.
    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        parse(&serde_json::to_string(&self.0).expect("the keys are strings"))
    }

    pub(super) fn optional(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    pub(super) fn text(&self, name: &str) -> Result<&str, Problem> {
        let missing = || Problem::of(ErrorCode::BadField, format!("the request needs the string {name}"));
        self.optional(name).filter(|text| !text.is_empty()).ok_or_else(missing)
    }

    /// Decodes one field, which has its default if it is absent.
    pub(super) fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, Problem> {
        let invalid = |error| Problem::of(ErrorCode::BadField, format!("{name} is invalid: {error}"));
        self.0.get(name).map_or_else(|| Ok(T::default()), |value| T::deserialize(value).map_err(invalid))
    }

    /// Returns the ID of the run, which early clients call `run_uuid`.
    pub(super) fn run_id(&self) -> Result<&str, Problem> {
        self.text("run_uuid").or_else(|_| self.text("run_id"))
    }
}

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let memory = Reservation::of_request();
            let before = memory.bytes();
            let JsonBody(fields) = JsonBody::from_request(request, state).await?;
            memory.grow_to(before + HANDLING_FACTOR * memory.bytes().saturating_sub(before)).await?;
            return Ok(Self(normalized(fields)));
        }
        let (mut head, _) = request.into_parts();
        let QueryParams::<Vec<(String, String)>>(pairs) =
            QueryParams::from_request_parts(&mut head, state).await?;
        let mut fields = Map::new();
        for (name, value) in pairs {
            let name = snake_case(name);
            if !LISTS.contains(&name.as_str()) {
                fields.insert(name, value.into());
            } else if let Value::Array(values) = fields.entry(name).or_insert_with(|| json!([])) {
                values.push(value.into());
            }
        }
        Ok(Self(normalized(fields)))
    }
}

/// Gives each field one spelling: a name in snake case, an integer as a number, and absence instead of null.
fn normalized(fields: Map<String, Value>) -> Map<String, Value> {
    fn nested(value: Value) -> Value {
        match value {
            Value::Object(fields) => normalized(fields).into(),
            Value::Array(items) => items.into_iter().map(nested).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
        }
    }
    let field = |(name, value): (String, Value)| {
        let name = snake_case(name);
        let digits = value.as_str().filter(|_| INTEGERS.contains(&name.as_str()));
        let integer = digits.and_then(|digits| digits.parse::<i64>().ok());
        (name, integer.map_or_else(|| nested(value), Value::from))
    };
    fields.into_iter().filter(|(_, value)| !value.is_null()).map(field).collect()
}

fn snake_case(name: String) -> String {
    if !name.contains(|c: char| c.is_ascii_uppercase()) {
        return name;
    }
    let letters =
        name.chars().flat_map(|c| [c.is_ascii_uppercase().then_some('_'), Some(c.to_ascii_lowercase())]);
    letters.flatten().collect()
}

/// A response with one field, and the token of the next page if there is one.
pub(super) struct Reply<T> {
    name: &'static str,
    value: T,
    next_page_token: Option<String>,
}

pub(super) type ReplyResult<T> = Result<Reply<T>, Problem>;

impl<T> Reply<T> {
    pub(super) fn of(name: &'static str, result: Result<T, Problem>) -> ReplyResult<T> {
        result.map(|value| Self { name, value, next_page_token: None })
    }
}

impl<T> Reply<Vec<T>> {
    pub(super) fn page(name: &'static str, result: Result<Page<T>, Problem>) -> ReplyResult<Vec<T>> {
        result.map(|page| Self { name, value: page.items, next_page_token: page.next_cursor })
    }
}

impl<T: Serialize> Serialize for Reply<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry(self.name, &self.value)?;
        if let Some(token) = &self.next_page_token {
            fields.serialize_entry("next_page_token", token)?;
        }
        fields.end()
    }
}

impl<T: Serialize> IntoResponse for Reply<T> {
    fn into_response(self) -> Response {
        Json(self).into_response()
    }
}

/// The result of a request whose response has no fields.
pub(super) type EmptyResult = Result<Json<Map<String, Value>>, Problem>;

pub(super) fn empty((): ()) -> Json<Map<String, Value>> {
    Json(Map::new())
}

/// Adds `error_code` and `message` to problem details, and gives them MLflow's status for that code. This works on the
/// response, so that it covers the errors of routing and authorization too.
pub(super) async fn add_error_code(response: Response) -> Response {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|value| value != "application/problem+json") {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let Ok(problem) = serde_json::from_slice::<Problem>(&body) else {
        return Response::from_parts(head, body.into());
    };
    let (error_code, status) = match problem.status {
        _ if problem.is(ErrorCode::VersionConflict) => ("RESOURCE_ALREADY_EXISTS", StatusCode::BAD_REQUEST),
        // Clients would repeat a request whose code is RESOURCE_EXHAUSTED.
        _ if problem.is(ErrorCode::QuotaExceeded)
            || problem.is(ErrorCode::StorageQuotaExceeded)
            || problem.is(ErrorCode::NotEnoughMemory) =>
        {
            ("RESOURCE_LIMIT_EXCEEDED", head.status)
        }
        401 => ("UNAUTHENTICATED", head.status),
        403 => ("PERMISSION_DENIED", head.status),
        404 => ("RESOURCE_DOES_NOT_EXIST", head.status),
        405 => ("ENDPOINT_NOT_FOUND", StatusCode::NOT_FOUND),
        409 => ("RESOURCE_CONFLICT", head.status),
        408 | 503 => ("TEMPORARILY_UNAVAILABLE", head.status),
        500.. => ("INTERNAL_ERROR", head.status),
        _ => ("INVALID_PARAMETER_VALUE", StatusCode::BAD_REQUEST),
    };
    let error = json!({ "error_code": error_code, "message": problem.detail, "code": problem.code, "detail": problem.detail });
    head.status = status;
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, Body::from(error.to_string()))
}
