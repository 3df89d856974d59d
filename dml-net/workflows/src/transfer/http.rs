//! Requests to the service of an HTTP connection. Messages quote the step's path, but never the connection's URL.

use std::collections::BTreeMap;

use axum::body::Body;
use dml_net_transport::external::{self, chunks, response_timeout, root_cause};
use futures_util::StreamExt;
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderName, HeaderValue},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use super::location::Location;
use crate::{connection::Service, context::StepContext, step::StepError};

const MAX_REDIRECTS: usize = 5;

/// Maximum number of bytes of a response that are read, unless it is imported.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Maximum size of a response's body in the outputs, as JSON.
const MAX_OUTPUT_BYTES: usize = 16 << 10;

/// Maximum number of characters of a response's body in an error.
const MAX_ERROR_CHARS: usize = 300;

const MAX_HEADER_BYTES: usize = 16 << 10;

/// The headers that decide where a request goes, how it is framed, and whether it is a repetition.
const RESERVED_HEADERS: [&str; 6] =
    ["host", "connection", "content-length", "transfer-encoding", "upgrade", "idempotency-key"];

/// The method of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum HttpMethod {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl From<HttpMethod> for Method {
    fn from(method: HttpMethod) -> Self {
        match method {
            HttpMethod::Get => Self::GET,
            HttpMethod::Post => Self::POST,
            HttpMethod::Put => Self::PUT,
            HttpMethod::Patch => Self::PATCH,
            HttpMethod::Delete => Self::DELETE,
        }
    }
}

/// The body of a request.
pub(super) struct Payload {
    pub(super) content_type: &'static str,
    pub(super) bytes: u64,
    pub(super) body: Body,
}

/// A request, apart from its location and its body.
pub(super) struct Call<'a> {
    pub(super) method: Method,
    pub(super) query: &'a [(String, String)],
    pub(super) headers: &'a BTreeMap<String, Value>,
}

/// The response of an HTTP service.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct HttpReply {
    /// The status code.
    pub(super) status: u16,
    /// The body: its value if it is JSON, and otherwise its text.
    pub(super) body: Value,
    /// True if the body exceeded 16 KiB, in which case `body` is the start of its text.
    pub(super) truncated: bool,
}

/// Returns a string as it is, and any other value as JSON.
pub(super) fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), String::from)
}

/// Converts a step's headers.
pub(super) fn parse_headers(headers: &BTreeMap<String, Value>) -> Result<HeaderMap, String> {
    let mut parsed = HeaderMap::new();
    let mut bytes = 0;
    for (name, value) in headers {
        let text = plain_text(value);
        bytes += name.len() + text.len();
        if bytes > MAX_HEADER_BYTES {
            return Err(format!("the headers are larger than {} KiB", MAX_HEADER_BYTES >> 10));
        }
        let name = HeaderName::try_from(name).map_err(|_| format!("{name:?} is not a valid header name"))?;
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(format!("a step cannot set the header '{name}'"));
        }
        let value = HeaderValue::try_from(text).map_err(|_| {
            format!("the value of the header '{name}' has a line break or a control character")
        })?;
        parsed.insert(name, value);
    }
    Ok(parsed)
}

impl Location<'_, Service> {
    /// Describes the location, such as `'/reports' of the connection 'api'`.
    pub(super) fn describe(&self) -> String {
        match self.path.split('?').next().unwrap_or_default() {
            "" => format!("the connection '{}'", self.name),
            path => format!("'{path}' of the connection '{}'", self.name),
        }
    }

    /// Sends a request. A `GET` follows redirects as long as they stay below the connection's URL.
    pub(super) async fn send(
        &self,
        call: Call<'_>,
        mut payload: Option<Payload>,
        context: &StepContext,
    ) -> Result<Response<Incoming>, StepError> {
        let mut url = self.target.url(&self.path, call.query)?;
        let headers = self.headers(&call, payload.as_ref(), context)?;
        let client =
            external::client(url.as_str(), &self.target.roots).map_err(|error| self.unreachable(&error))?;
        let limit = response_timeout(payload.as_ref().map_or(0, |payload| payload.bytes));
        let follows_redirects = call.method == Method::GET && payload.is_none();
        for _ in 0..=MAX_REDIRECTS {
            let body = payload.take().map_or_else(Body::empty, |payload| payload.body);
            let request = Request::builder().method(&call.method).uri(url.as_str()).body(body);
            let mut request =
                request.map_err(|error| StepError::permanent(format!("invalid path: {error}")))?;
            *request.headers_mut() = headers.clone();
            let response = timeout(limit, client.request(request)).await.map_err(|_| {
                StepError::new(format!("{} did not respond within {} s", self.describe(), limit.as_secs()))
            })?;
            let response = response.map_err(|error| self.unreachable(&error))?;
            let next = response.headers().get(header::LOCATION).and_then(|next| next.to_str().ok());
            let Some(next) = next.filter(|_| follows_redirects && response.status().is_redirection()) else {
                return Ok(response);
            };
            let Some(path) = url.join(next).ok().and_then(|next| self.target.relative_path(next.as_str()))
            else {
                return Err(StepError::permanent(format!(
                    "{} redirects to an address outside the connection: configure a connection for that address",
                    self.describe()
                )));
            };
            url = self.target.url(&path, &[])?;
        }
        Err(StepError::permanent(format!("{} redirects more than {MAX_REDIRECTS} times", self.describe())))
    }

    fn headers(
        &self,
        call: &Call<'_>,
        payload: Option<&Payload>,
        context: &StepContext,
    ) -> Result<HeaderMap, StepError> {
        let mut headers = parse_headers(call.headers).map_err(StepError::permanent)?;
        if let Some(name) = headers.keys().find(|name| self.target.headers.contains_key(*name)) {
            return Err(StepError::permanent(format!(
                "the connection sets the header '{name}', so a step cannot"
            )));
        }
        headers.extend(self.target.headers.clone());
        let agent = HeaderValue::from_static(concat!("dml/", env!("CARGO_PKG_VERSION")));
        headers.entry(header::USER_AGENT).or_insert(agent);
        if let Some(payload) = payload {
            headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static(payload.content_type));
        }
        if payload.is_some() || !call.method.is_safe() {
            headers.insert(header::CONTENT_LENGTH, payload.map_or(0, |payload| payload.bytes).into());
        }
        if !call.method.is_safe() {
            let key = HeaderValue::try_from(context.idempotency_key()).map_err(StepError::new)?;
            headers.insert("idempotency-key", key);
        }
        Ok(headers)
    }

    fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> StepError {
        let cause = root_cause(error);
        let hint = match cause.contains("certificate") {
            true => "set its ca_file to the certificate of the server's authority",
            false => "check its url and that the service is running",
        };
        StepError::new(format!("no response from the connection '{}' ({cause}): {hint}", self.name))
    }

    /// Returns the error for a response with an unwanted status.
    pub(super) async fn rejection(&self, response: Response<Incoming>, context: &StepContext) -> StepError {
        let status = response.status();
        let text = read_text(response, context).await.unwrap_or_default();
        let words = text.split_whitespace().flat_map(|word| " ".chars().chain(word.chars()));
        let excerpt: String = words.filter(|c| !c.is_control()).take(MAX_ERROR_CHARS).collect();
        let detail = match status.is_redirection() {
            true => ": only a GET follows redirects, so use the final address".into(),
            false if excerpt.is_empty() => excerpt,
            false => format!(":{excerpt}"),
        };
        let message = format!("{} responded with {status}{detail}", self.describe());
        if may_pass(status) { StepError::new(message) } else { StepError::permanent(message) }
    }
}

/// Returns `true` if the same request may succeed later.
pub(super) fn may_pass(status: StatusCode) -> bool {
    status.is_server_error()
        || status.is_success()
        || matches!(status.as_u16(), 404 | 408 | 409 | 423 | 425 | 429)
}

/// Returns the start of a body. Secrets are masked first, because a later cut could leave half of one.
pub(super) async fn read_text(
    response: Response<Incoming>,
    context: &StepContext,
) -> Result<String, StepError> {
    let mut chunks = chunks(response);
    let mut bytes = Vec::new();
    while bytes.len() < MAX_RESPONSE_BYTES
        && let Some(chunk) = chunks.next().await
    {
        bytes
            .extend(chunk.map_err(|error| StepError::new(format!("the response was interrupted: {error}")))?);
    }
    Ok(context.options().connections.redact(&String::from_utf8_lossy(&bytes)))
}

impl HttpReply {
    /// Creates outputs of bounded size.
    pub(super) fn new(status: StatusCode, text: &str) -> Self {
        let status = status.as_u16();
        let fits = |body: &Value| body.to_string().len() <= MAX_OUTPUT_BYTES;
        let body = serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
        if fits(&body) {
            return Self { status, body, truncated: false };
        }
        // Escaping makes some characters longer, so the text may have to be shorter than the limit.
        let mut end = MAX_OUTPUT_BYTES;
        loop {
            end = text.floor_char_boundary(end - end / 8);
            let body = Value::from(&text[..end]);
            if fits(&body) {
                return Self { status, body, truncated: true };
            }
        }
    }
}
