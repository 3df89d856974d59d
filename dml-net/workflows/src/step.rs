//! The interface that every kind of step implements, built in or not.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use async_trait::async_trait;
use dml_net_client::ClientError;
use dml_net_protocol::{format::is_name_char, view::read_options};
use schemars::JsonSchema;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::context::StepContext;

/// A kind of step, such as `train` or `sql`.
///
/// Register your own with [`WorkflowOptions::add_step`](crate::WorkflowOptions::add_step). A definition uses it as
/// `custom = { kind = "NAME", with = { … } }`, and only workers that have registered it run it.
#[async_trait]
pub trait Step: Send + Sync + 'static {
    /// The name in definitions.
    const NAME: &'static str;

    /// The arguments in which `${…}` is ordinary text. Use this for code, which must never be
    /// assembled from values.
    const VERBATIM: &'static [&'static str] = &[];

    /// The arguments in which the values of `${…}` are percent-encoded.
    const URLS: &'static [&'static str] = &[];

    /// The arguments, after `${…}` has been replaced.
    type Arguments: DeserializeOwned + JsonSchema + Send;

    /// The values that later steps can refer to, as a JSON object. References are checked against its schema.
    type Outputs: Serialize + JsonSchema;

    /// Checks the arguments when a definition is checked or applied, and states what a worker needs to run the step.
    /// Each `${…}` has been replaced with a placeholder of its type. In a string, that is [`PLACEHOLDER`].
    fn check(&self, _arguments: &Self::Arguments, _check: &mut StepCheck) {}

    /// Performs one attempt. The future is dropped on a timeout, a cancellation or the loss of the lease.
    ///
    /// An attempt can overlap with an earlier one whose worker is cut off, so pass
    /// [`StepContext::idempotency_key`] to any system that the step changes.
    async fn run(
        &self,
        arguments: Self::Arguments,
        context: &StepContext,
    ) -> Result<Self::Outputs, StepError>;
}

/// The text that stands for a value that is unknown when a definition is checked.
pub const PLACEHOLDER: &str = "dml-placeholder";

/// The findings of [`Step::check`].
#[derive(Debug, Default)]
pub struct StepCheck {
    pub(super) bindings: BTreeSet<String>,
    pub(super) errors: Vec<(String, String)>,
    pub(super) capabilities: BTreeSet<String>,
}

impl StepCheck {
    /// Reports an error in an argument. `path` is its name, with dots for nested ones, or empty for the whole step.
    pub fn error(&mut self, path: &str, message: impl Display) {
        self.errors.push((path.into(), message.to_string()));
    }

    /// Returns `true` if [`StepContext::bindings`] will have this name.
    pub fn has_binding(&self, name: &str) -> bool {
        self.bindings.contains(name)
    }

    /// Restricts the step to workers on which this connection is configured.
    pub fn require_connection(&mut self, name: &str) {
        self.capabilities.insert(format!("connection={name}"));
    }

    /// Checks the argument `read`, unless it has values that are not known yet.
    pub(crate) fn read_options(&mut self, read: &BTreeMap<String, Value>) {
        let is_known = !read.values().any(|value| value.to_string().contains(PLACEHOLDER));
        if is_known && let Err(why) = read_options(read) {
            self.error("read", why);
        }
    }

    /// Checks the characters of the `name` argument, which would otherwise fail only when the result is stored.
    pub(crate) fn result_name(&mut self, name: Option<&str>) {
        if let Some(invalid) = name.unwrap_or_default().trim().chars().find(|c| !is_name_char(*c)) {
            let allowed = "letters with composed accents (NFC), digits, spaces and - _ . , + ( ) = # @";
            self.error("name", format!("a name cannot contain {invalid:?}: use {allowed}"));
        }
    }

    /// Restricts the step to workers that may run this program.
    pub(crate) fn require_program(&mut self, name: &str) {
        self.capabilities.insert(format!("program={name}"));
    }
}

/// The failure of an attempt. The message should say what is wrong, where, and what to do.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct StepError {
    message: String,
    is_permanent: bool,
}

impl StepError {
    /// Creates an error after which the step is retried, if it has retries left.
    pub fn new(message: impl Display) -> Self {
        Self { message: message.to_string(), is_permanent: false }
    }

    /// Creates an error that a retry would only repeat, such as a syntax error.
    pub fn permanent(message: impl Display) -> Self {
        Self { message: message.to_string(), is_permanent: true }
    }

    /// Returns `true` if the step fails without further retries.
    pub fn is_permanent(&self) -> bool {
        self.is_permanent
    }
}

impl From<ClientError> for StepError {
    fn from(error: ClientError) -> Self {
        // A missing name may appear and a conflict may pass, but invalid input stays invalid.
        let is_invalid =
            matches!(&error, ClientError::Problem(problem) if matches!(problem.status, 400 | 422));
        Self { message: error.to_string(), is_permanent: is_invalid }
    }
}

impl From<std::io::Error> for StepError {
    fn from(error: std::io::Error) -> Self {
        Self::new(error)
    }
}
