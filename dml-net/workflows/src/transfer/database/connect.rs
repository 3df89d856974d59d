//! The time limit and the errors of connecting to a database.

use std::fmt::Display;

use super::{CONNECT_TIMEOUT, Source};
use crate::{connection::Database, step::StepError};

impl Source<'_> {
    /// Returns the error for a failure to reach the server, or for a lost connection.
    pub(super) fn transport_error(&self, cause: impl Display) -> StepError {
        let Database { host, port, .. } = self.database;
        let cause = cause.to_string();
        let hint = if cause.contains("certificate") {
            "set its ca_file to the certificate of the server's authority, and use the name in the server's certificate"
        } else if cause.contains("not support TLS") || cause.contains("SSL") {
            "turn on TLS in the server, or set tls = false"
        } else {
            "check that the server is running and reachable"
        };
        StepError::new(format!("the connection '{}' to {host}:{port} failed ({cause}): {hint}", self.name))
    }

    /// Limits the time to establish a connection.
    pub(super) async fn connecting<T>(&self, connect: impl Future<Output = T>) -> Result<T, StepError> {
        let timed_out =
            |_| self.transport_error(format!("no response within {} s", CONNECT_TIMEOUT.as_secs()));
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)
    }
}
