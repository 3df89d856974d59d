//! The `wait` step: a sensor that polls for a file, an object, an HTTP condition or a query result.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use dml_net_protocol::format::parse_duration;
use hyper::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    database::{Query, Source, check_query},
    files,
    http::{Call, HttpReply, may_pass, parse_headers, read_text},
    location::{Address, Location, Remote, reject_unused, require_unset},
};
use crate::{
    connection::Service,
    context::StepContext,
    step::{PLACEHOLDER, Step, StepCheck, StepError},
};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

/// Waits for a condition without holding a slot.
pub(crate) struct WaitStep;

/// Waits for one of `file`, `query`, `path` and `url`, without holding a slot. The step's `timeout` limits the wait.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitArguments {
    /// A versioned file that must exist. A name that ends with `/` stands for any file below it.
    file: Option<String>,
    /// The name of a connection.
    connection: Option<String>,
    /// A query for the connection's database. It must return a row whose first value is not null, false or 0.
    query: Option<String>,
    /// Further values for the query's `:NAME` placeholders.
    #[serde(default)]
    bind: BTreeMap<String, Value>,
    /// A path below the connection's bucket or URL. In a bucket, a path that ends with `/` stands for any object below it.
    path: Option<String>,
    /// An `s3://` or `https://` URL that lies below a connection.
    url: Option<String>,
    /// The earliest time, in RFC 3339, at which the file or the object may have been written.
    since: Option<String>,
    /// Headers of an HTTP request, in addition to those of the connection.
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    /// The status codes, one of which an HTTP response must have. Defaults to 200 to 299.
    #[serde(default)]
    status: Vec<u16>,
    /// Fields that the JSON body of an HTTP response must have, at any depth, with these values.
    json: Option<Value>,
    /// Text that the body of an HTTP response must contain.
    contains: Option<String>,
    /// The pause between polls, such as `30s` or `5m`. Defaults to `10s`.
    every: Option<String>,
}

/// The findings of a sensor. Fields that do not apply to its kind are null.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct WaitOutputs {
    /// The file's name.
    file: Option<String>,
    /// The file's version.
    version: Option<u64>,
    /// The object's path below the connection.
    path: Option<String>,
    /// The size of the file or the object.
    bytes: Option<u64>,
    /// The first row of the query's result, by column.
    row: Option<Map<String, Value>>,
    /// The status code of the HTTP response.
    status: Option<u16>,
    /// The body of the HTTP response, up to 16 KiB: its value if it is JSON, and otherwise its text.
    body: Value,
}

/// The outputs, or the reason why the wait goes on.
type Poll = Result<WaitOutputs, String>;

impl WaitArguments {
    fn address(&self) -> Address<'_> {
        Address {
            connection: self.connection.as_deref(),
            path: self.path.as_deref(),
            url: self.url.as_deref(),
        }
    }

    fn http_arguments(&self) -> [(&str, bool); 4] {
        [
            ("headers", !self.headers.is_empty()),
            ("status", !self.status.is_empty()),
            ("json", self.json.is_some()),
            ("contains", self.contains.is_some()),
        ]
    }

    fn interval(&self) -> Result<Duration, String> {
        let Some(text) = &self.every else { return Ok(DEFAULT_INTERVAL) };
        parse_duration(text)
            .ok_or_else(|| format!("'{text}' is not an interval of at least 1s, such as 30s or 5m"))
    }

    fn since_ms(&self) -> Result<i64, String> {
        let Some(text) = &self.since else { return Ok(i64::MIN) };
        let time = chrono::DateTime::parse_from_rfc3339(text);
        time.map(|time| time.timestamp_millis())
            .map_err(|_| format!("'{text}' is not a time in RFC 3339, such as 2026-01-31T03:00:00Z"))
    }

    async fn poll(&self, context: &StepContext) -> Result<Poll, StepError> {
        let since_ms = self.since_ms().map_err(StepError::permanent)?;
        if let Some(name) = &self.file {
            return Ok(match files::newest(name, context).await? {
                None => Err(format!("there is no file '{name}'")),
                Some(file) if (file.created_ms as i64) < since_ms => {
                    Err(format!("{}@{} is too old", file.name, file.version))
                }
                Some(file) => Ok(WaitOutputs {
                    file: Some(file.name),
                    version: Some(file.version),
                    bytes: Some(file.bytes),
                    ..WaitOutputs::default()
                }),
            });
        }
        if let Some(query) = &self.query {
            return self.poll_database(query, context).await;
        }
        match self.address().resolve(context)? {
            Remote::Resource(resource) => self.poll_service(&resource, context).await,
            Remote::Object(object) => {
                require_unset("with a bucket", &self.http_arguments())?;
                // A store reports whole seconds.
                Ok(match object.newest(context).await? {
                    None => Err(format!("there is no object at {}", object.url()?)),
                    Some(found) if found.last_modified.timestamp() < since_ms.div_euclid(1000) => {
                        let url = object.target.url(&found.location);
                        Err(format!("{url} is too old: its upload began at {}", found.last_modified))
                    }
                    Some(found) => Ok(WaitOutputs {
                        path: Some(object.target.path_of(&found.location).into()),
                        bytes: Some(found.size),
                        ..WaitOutputs::default()
                    }),
                })
            }
        }
    }

    /// Runs the query on a connection of its own, which is closed before the next pause.
    async fn poll_database(&self, query: &str, context: &StepContext) -> Result<Poll, StepError> {
        let query = Query::new(query, &self.bind, context);
        let (row, notes) = Source::of(self.connection.as_deref(), context)?.first_row(&query).await?;
        let Some((_, first_value)) = row.first() else {
            return Ok(Err("the query returned no rows".into()));
        };
        if first_value.is_null() || *first_value == false || first_value.as_f64() == Some(0.0) {
            return Ok(Err(format!("the query returned {first_value}")));
        }
        context.add_notes(&notes);
        Ok(Ok(WaitOutputs { row: Some(row.into_iter().collect()), ..WaitOutputs::default() }))
    }

    async fn poll_service(
        &self,
        resource: &Location<'_, Service>,
        context: &StepContext,
    ) -> Result<Poll, StepError> {
        require_unset("with an HTTP service", &[("since", self.since.is_some())])?;
        let call = Call { method: Method::GET, query: &[], headers: &self.headers };
        let response = resource.send(call, None, context).await?;
        let status = response.status();
        if !(self.status.contains(&status.as_u16()) || self.status.is_empty() && status.is_success()) {
            return match may_pass(status) {
                true => Ok(Err(format!("{} responded with {status}", resource.describe()))),
                false => Err(resource.rejection(response, context).await),
            };
        }
        let text = read_text(response, context).await?;
        let has_text = self.contains.as_ref().is_none_or(|wanted| text.contains(wanted));
        let has_fields = |wanted| serde_json::from_str(&text).is_ok_and(|body| includes(&body, wanted));
        if !has_text || !self.json.as_ref().is_none_or(has_fields) {
            return Ok(Err(format!("the response of {} does not match", resource.describe())));
        }
        let HttpReply { status, body, .. } = HttpReply::new(status, &text);
        Ok(Ok(WaitOutputs { status: Some(status), body, ..WaitOutputs::default() }))
    }
}

/// Returns `true` if `actual` equals `wanted`, except that its objects may have further fields.
fn includes(actual: &Value, wanted: &Value) -> bool {
    match wanted.as_object() {
        Some(fields) => {
            fields.iter().all(|(name, wanted)| actual.get(name).is_some_and(|value| includes(value, wanted)))
        }
        None => actual == wanted || wanted.is_number() && actual.as_f64() == wanted.as_f64(),
    }
}

#[async_trait]
impl Step for WaitStep {
    const NAME: &'static str = "wait";
    const VERBATIM: &'static [&'static str] = &["connection", "query"];
    const URLS: &'static [&'static str] = &["path", "url"];
    type Arguments = WaitArguments;
    type Outputs = WaitOutputs;

    fn check(&self, arguments: &WaitArguments, check: &mut StepCheck) {
        let address = arguments.address();
        let has_location = address.path.is_some() || address.url.is_some();
        let is_remote = has_location || address.is_given() && arguments.query.is_none();
        if arguments.query.iter().chain(&arguments.file).count() + usize::from(is_remote) != 1 {
            let forms = "a file; a connection with a query or a path; or a url";
            return check.error("", format!("a sensor needs exactly one condition: {forms}"));
        }
        address.check(check);
        match &arguments.query {
            Some(_) if address.connection.is_none() => {
                check.error("query", "a query needs the connection of its database")
            }
            Some(query) => {
                check_query(query, &arguments.bind, check);
                reject_unused(check, "with a query", &[("since", arguments.since.is_some())]);
            }
            None => reject_unused(check, "without a query", &[("bind", !arguments.bind.is_empty())]),
        }
        if !is_remote {
            reject_unused(check, "without an HTTP connection", &arguments.http_arguments());
        }
        let errors = [
            ("headers", parse_headers(&arguments.headers).err()),
            ("every", arguments.interval().err()),
            ("since", arguments.since_ms().err()),
        ];
        for (name, why) in errors {
            // An error quotes the value, which is not known yet if it has a placeholder.
            if let Some(why) = why.filter(|why| !why.contains(PLACEHOLDER)) {
                check.error(name, why);
            }
        }
    }

    async fn run(&self, arguments: WaitArguments, context: &StepContext) -> Result<WaitOutputs, StepError> {
        let interval = arguments.interval().map_err(StepError::permanent)?;
        if arguments.url.is_some() {
            // A worker's connections do not change, so waiting for one would be futile.
            arguments.address().resolve(context)?;
        }
        context.release_slot();
        let mut last_reason = String::new();
        loop {
            let reason = match arguments.poll(context).await {
                Ok(Ok(outputs)) => return Ok(outputs),
                Ok(Err(reason)) => reason,
                Err(error) if error.is_permanent() => return Err(error),
                // An outage of the other system is one more reason to wait.
                Err(error) => error.to_string(),
            };
            if reason != last_reason {
                context.log(format!("waiting: {reason}"));
                context.progress(&reason);
                last_reason = reason;
            }
            tokio::time::sleep(interval).await;
        }
    }
}
