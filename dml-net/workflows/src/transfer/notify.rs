//! The `http` step, which sends one request, such as a notification.

use std::collections::BTreeMap;

use async_trait::async_trait;
use hyper::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::{
    http::{Call, HttpMethod, HttpReply, Payload, parse_headers, plain_text, read_text},
    location::{Address, Location},
};
use crate::{
    connection::Target,
    context::StepContext,
    step::{Step, StepCheck, StepError},
};

/// Sends a request to the service of an HTTP connection.
pub(crate) struct HttpStep;

/// Sends a request to an HTTP service. Any method but GET carries an `Idempotency-Key` that is the same in all attempts.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpArguments {
    /// The name of an HTTP connection.
    connection: String,
    /// The method. Defaults to POST if there is a body, and otherwise to GET.
    method: Option<HttpMethod>,
    /// The path below the connection's URL.
    path: Option<String>,
    /// The query parameters. A list repeats the parameter.
    #[serde(default)]
    query: BTreeMap<String, Value>,
    /// Headers, in addition to those of the connection.
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    /// A body to send as JSON.
    json: Option<Value>,
    /// A body to send as plain text.
    body: Option<String>,
    /// The status codes that count as success. Defaults to 200 to 299.
    #[serde(default)]
    status: Vec<u16>,
}

#[async_trait]
impl Step for HttpStep {
    const NAME: &'static str = "http";
    const VERBATIM: &'static [&'static str] = &["connection"];
    const URLS: &'static [&'static str] = &["path"];
    type Arguments = HttpArguments;
    type Outputs = HttpReply;

    fn check(&self, arguments: &HttpArguments, check: &mut StepCheck) {
        Address { connection: Some(&arguments.connection), path: arguments.path.as_deref(), url: None }
            .check(check);
        if arguments.json.is_some() && arguments.body.is_some() {
            check.error("body", "set either json or body, not both");
        }
        if let Err(why) = parse_headers(&arguments.headers) {
            check.error("headers", why);
        }
    }

    async fn run(&self, arguments: HttpArguments, context: &StepContext) -> Result<HttpReply, StepError> {
        let connection = context.options().connections.get(&arguments.connection, context.owner())?;
        let Target::Service(target) = &connection.target else {
            return Err(connection.wrong_kind("an http step", "an HTTP service").into());
        };
        let location = Location { name: &connection.name, target, path: arguments.path.unwrap_or_default() };
        let json = arguments.json.map(|json| ("application/json", json.to_string()));
        let content = json.or(arguments.body.map(|text| ("text/plain; charset=utf-8", text)));
        let payload = content.map(|(content_type, text)| Payload {
            content_type,
            bytes: text.len() as u64,
            body: text.into(),
        });
        let default_method = if payload.is_some() { Method::POST } else { Method::GET };
        let method = arguments.method.map_or(default_method, Method::from);
        let mut query = Vec::new();
        for (name, value) in &arguments.query {
            let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            query.extend(values.iter().map(|value| (name.clone(), plain_text(value))));
        }

        context.log(format!("{method} {}", location.describe()));
        let response =
            location.send(Call { method, query: &query, headers: &arguments.headers }, payload, context);
        let response = response.await?;
        let status = response.status();
        let is_expected = match arguments.status.as_slice() {
            [] => status.is_success(),
            expected => expected.contains(&status.as_u16()),
        };
        if !is_expected {
            return Err(location.rejection(response, context).await);
        }
        context.log(status);
        Ok(HttpReply::new(status, &read_text(response, context).await?))
    }
}
