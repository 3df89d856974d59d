//! JSON requests to an orchestrator's API.

use std::{error::Error, time::Duration};

use axum::body::Bytes;
use dml_net_transport::external::root_cause;
use http_body_util::{BodyExt, Limited};
use hyper::{Response, StatusCode, body::Incoming};
use serde_json::Value;

use super::PoolError;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

pub(super) type SendError = Box<dyn Error + Send + Sync>;

/// Waits for a response from `server`, and parses it. `remedy` returns advice for a status that a retry cannot change.
pub(super) async fn receive(
    server: &str,
    response: impl Future<Output = Result<Response<Incoming>, SendError>>,
    remedy: impl FnOnce(StatusCode) -> Option<String>,
) -> Result<Value, PoolError> {
    let read = async {
        let (head, body) = response.await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        Ok::<(StatusCode, Bytes), SendError>((head.status, body))
    };
    let unreachable = |why: String| PoolError::Unavailable(format!("cannot reach {server}: {why}"));
    let outcome = tokio::time::timeout(TIMEOUT, read).await;
    let outcome = outcome.map_err(|_| unreachable(format!("no response within {} s", TIMEOUT.as_secs())))?;
    let (status, body) = outcome.map_err(|error| unreachable(root_cause(&*error)))?;
    let json = serde_json::from_slice::<Value>(&body);
    if status.is_success() {
        return json.map_err(|_| {
            PoolError::Misconfigured(format!("{server} did not respond with JSON: check its address"))
        });
    }
    // Both Kubernetes and Docker explain an error in this field.
    let reason = json.ok().and_then(|json| Some(format!(": {}", json.get("message")?.as_str()?)));
    let message = format!("{server} responded with {status}{}", reason.unwrap_or_default());
    Err(match remedy(status) {
        Some(remedy) => PoolError::Misconfigured(format!("{message}; {remedy}")),
        None => PoolError::Unavailable(message),
    })
}

/// Returns a JSON number as a count of replicas.
pub(super) fn replicas(value: &Value) -> Option<u32> {
    value.as_u64().and_then(|count| u32::try_from(count).ok())
}
