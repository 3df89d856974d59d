//! The CLI's error type: a message, an optional hint and a stable exit code.

use std::{io, process::ExitCode};

use dml_net::{
    ClientError, Problem,
    client::{ClientError as E, table_prediction::TablePredictionError},
    transport::{
        identity::{IdentityError, JoinError},
        peer::PeerError,
    },
};
use program::identity::IdentityFileError;

use crate::cli::console::{Console, sanitize_json};

/// General failure.
const FAILED: u8 = 1;
/// Invalid command line.
const USAGE: u8 = 2;
/// Missing resource or file.
const NOT_FOUND: u8 = 3;
/// Invalid input data.
const INVALID_INPUT: u8 = 4;
/// Unreachable cluster or object store.
const UNREACHABLE: u8 = 5;
/// Ctrl-C. Shells report this code for a process killed by SIGINT.
pub(super) const INTERRUPTED: u8 = 130;

const NO_ANSWER_HINT: &str = "start one with `dml up`, or omit --cluster to use the embedded cluster";

/// An error that ends a command.
#[derive(Debug)]
pub(crate) struct CliError {
    code: u8,
    message: String,
    hint: Option<String>,
    problem: Option<Box<Problem>>,
    /// True if the cluster lacks a resource, as opposed to a missing file.
    is_missing_resource: bool,
}

impl CliError {
    fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None, problem: None, is_missing_resource: false }
    }

    /// Returns the time after which to try again, if a worker was only busy.
    pub(crate) fn retry_after(&self) -> Option<std::time::Duration> {
        self.problem.as_ref()?.retry_after()
    }

    /// Creates a general error.
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(FAILED, message)
    }

    /// Creates a usage error that clap cannot detect.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }

    /// Creates an error for a missing resource or file.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(NOT_FOUND, message)
    }

    /// Creates an error for a resource that the cluster does not have.
    pub(crate) fn missing_resource(message: impl Into<String>) -> Self {
        Self { is_missing_resource: true, ..Self::not_found(message) }
    }

    /// Creates an error for invalid input data.
    pub(crate) fn input(message: impl Into<String>) -> Self {
        Self::new(INVALID_INPUT, message)
    }

    /// Creates an error for an unreachable cluster or object store.
    pub(crate) fn unreachable(message: impl Into<String>) -> Self {
        Self::new(UNREACHABLE, message)
    }

    /// Creates the error for Ctrl-C.
    pub(crate) fn interrupted(message: impl Into<String>) -> Self {
        Self::new(INTERRUPTED, message)
    }

    /// Creates the silent, successful exit used when stdout is closed.
    fn broken_pipe() -> Self {
        Self::new(0, "")
    }

    /// Prefixes an input error with the input's name. Other errors are unchanged.
    pub(crate) fn with_input_name(self, name: &str) -> Self {
        let message =
            if self.code == INVALID_INPUT { format!("{name}: {}", self.message) } else { self.message };
        Self { message, ..self }
    }

    /// Replaces the message, and keeps the exit code and the cluster's error code.
    pub(crate) fn with_message(mut self, message: String) -> Self {
        if let Some(problem) = &mut self.problem {
            problem.detail.clone_from(&message);
        }
        Self { message, ..self }
    }

    /// Adds a suggested remedy.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Adds a further remedy on its own line.
    pub(crate) fn add_hint(self, hint: &str) -> Self {
        let earlier = self.hint.as_ref().map(|earlier| format!("{earlier}\n  ")).unwrap_or_default();
        self.hint(earlier + hint)
    }

    /// Marks what is missing as something that no cluster stores, such as an algorithm.
    pub(crate) fn without_place(self) -> Self {
        Self { is_missing_resource: false, ..self }
    }

    /// Rewords the suggested commands, and adds the `place` in which a missing resource was looked for.
    pub(crate) fn in_context(
        mut self,
        reword: impl Fn(&str) -> String,
        place: impl FnOnce() -> String,
    ) -> Self {
        self.hint = self.hint.map(|hint| reword(&hint));
        if self.is_interrupted() {
            self.message = reword(&self.message);
        }
        if self.is_missing_resource { self.add_hint(&place()) } else { self }
    }

    /// Returns `true` if no worker has responded.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.hint.as_deref() == Some(NO_ANSWER_HINT)
    }

    /// Returns `true` if the cluster has responded with this code.
    pub(crate) fn has_code(&self, code: dml_core::ErrorCode) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.is(code))
    }

    /// Returns `true` if the user pressed Ctrl-C.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.code == INTERRUPTED
    }

    /// Returns `true` if a resource or file was not found.
    pub(crate) fn is_not_found(&self) -> bool {
        self.code == NOT_FOUND
    }

    /// Returns `true` if further requests are pointless: the server is unreachable or the user interrupted.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self.code, UNREACHABLE | INTERRUPTED)
    }

    /// Creates an error for a failed file operation.
    pub(crate) fn file(path: &std::path::Path, error: &io::Error) -> Self {
        let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { FAILED };
        Self::new(code, format!("{}: {error}", path.display()))
    }

    /// Returns the message without the hint.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Prints the error to stderr and returns the exit code.
    pub(crate) fn report(&self, console: &Console) -> ExitCode {
        if !self.message.is_empty() {
            if console.json {
                eprintln!("{}", sanitize_json(&self.json().to_string()));
            } else {
                let label = if self.code == INTERRUPTED { "" } else { "error: " };
                console.eprint(&format!("{label}{}", self.message));
                for hint in self.hint.iter().flat_map(|hints| hints.split("\n  ")) {
                    eprintln!("  {}", console.fit_message(hint, 2));
                }
            }
        }
        ExitCode::from(self.code)
    }

    fn json(&self) -> serde_json::Value {
        match &self.problem {
            Some(problem) => serde_json::json!(problem),
            None => serde_json::json!({ "detail": self.message, "hint": self.hint, "exit_code": self.code }),
        }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        match error {
            E::Problem(problem) => Self::from(problem),
            E::NoAnswer(PeerError::Address(_) | PeerError::Untrusted(_) | PeerError::Open(_)) => {
                Self::usage(message)
            }
            E::NoAnswer(_) => Self::new(UNREACHABLE, message).hint(NO_ANSWER_HINT),
            E::Garbled(_) | _ => Self::failed(message),
        }
    }
}

impl From<TablePredictionError> for CliError {
    fn from(error: TablePredictionError) -> Self {
        let message = error.to_string();
        match error {
            TablePredictionError::Cluster(error) => Self::from(error),
            TablePredictionError::Output(error) => Self::from(error),
            TablePredictionError::Failed(_) => Self::input(message),
            TablePredictionError::Interrupted(_) | _ => Self::failed(message),
        }
    }
}

impl From<IdentityFileError> for CliError {
    fn from(error: IdentityFileError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<IdentityError> for CliError {
    fn from(error: IdentityError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<JoinError> for CliError {
    fn from(error: JoinError) -> Self {
        let message = error.to_string();
        match error {
            JoinError::Refused(problem) => Self::from(problem),
            JoinError::Address(_) => Self::usage(message),
            JoinError::Peer(_) => Self::new(UNREACHABLE, message)
                .hint("pass the address of one of the cluster's db nodes with --at"),
            JoinError::Identity(error) => Self::from(error),
            JoinError::Garbled | _ => Self::failed(message),
        }
    }
}

impl From<Problem> for CliError {
    fn from(mut problem: Problem) -> Self {
        problem.detail = crate::cli::remedies::COMMAND.error(&problem.detail);
        let code = match problem.status {
            404 => NOT_FOUND,
            400 | 413 | 415 | 422 => INVALID_INPUT,
            503 => UNREACHABLE,
            _ => FAILED,
        };
        let message = if problem.detail.is_empty() { problem.title.clone() } else { problem.detail.clone() };
        let is_missing_resource = code == NOT_FOUND;
        Self {
            code,
            hint: location_hint(&problem),
            message,
            problem: Some(Box::new(problem)),
            is_missing_resource,
        }
    }
}

/// Formats the row and column of a problem, omitting those that its detail already mentions.
fn location_hint(problem: &Problem) -> Option<String> {
    let row = problem.row.filter(|row| !problem.detail.contains(&row.to_string()));
    let column = problem.column.as_ref().filter(|column| !problem.detail.contains(column.as_str()));
    let parts = [row.map(|row| format!("row {row}")), column.map(|column| format!("column '{column}'"))];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| format!("at {}", parts.join(", ")))
}

/// Converts an error from writing output.
impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::broken_pipe();
        }
        Self::failed(format!("cannot write output: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_code_for(status: u16) -> u8 {
        let problem = Problem { status, ..Problem::not_found("x") };
        CliError::from(ClientError::from(problem)).code
    }

    #[test]
    fn exit_codes_match_the_manual() {
        let codes = [400, 404, 409, 413, 415, 422, 429, 500, 503].map(exit_code_for);
        assert_eq!(codes, [4, 3, 1, 4, 4, 4, 1, 1, 5]);
        let silent = PeerError::Silent { address: "a:1".into(), why: "refused".into() };
        assert_eq!(CliError::from(ClientError::from(silent)).code, 5);
        assert_eq!(CliError::from(ClientError::from(PeerError::Address("x y".into()))).code, 2);
        assert_eq!(CliError::from(ClientError::Garbled("x".into())).code, 1);
        assert_eq!(CliError::from(io::Error::from(io::ErrorKind::BrokenPipe)).code, 0);
    }

    #[test]
    fn the_location_is_not_repeated() {
        let mentioned = Problem::bad_request("x", "row 3 has no 'age'").at(Some(3), Some("age"));
        assert_eq!(location_hint(&mentioned), None);
        let unmentioned = Problem::bad_request("x", "not a number").at(Some(3), Some("age"));
        assert_eq!(location_hint(&unmentioned).as_deref(), Some("at row 3, column 'age'"));
    }
}
