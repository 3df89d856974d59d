//! Changes to the ledger that take effect once, however many attempts make them.
//!
//! The ledger remembers the outcome of each idempotency key, even a rejection. A step therefore has a sequence of keys.
//! Every attempt goes through it from the start, and passes only keys whose change has failed for good. At most one key
//! takes effect, and a retry still gets a new chance.

use dml_core::{Digest, ErrorCode};
use dml_net_client::{Client, ClientError};
use serde::Serialize;

use crate::{StepContext, StepError};

/// The failure of a change under one key.
pub(super) enum ChangeError {
    /// The change has failed for good, and repeating it with this key would only report that again.
    Failed(StepError),
    /// The change has taken effect, or still may.
    Unsettled(StepError),
}

impl From<ClientError> for ChangeError {
    fn from(error: ClientError) -> Self {
        // These statuses are the ledger's rejections. Other errors, and storage quotas, come before it sees the key.
        let is_rejection = matches!(&error, ClientError::Problem(problem)
            if matches!(problem.status, 409 | 507) && !problem.is(ErrorCode::StorageQuotaExceeded));
        if is_rejection { Self::Failed(error.into()) } else { Self::Unsettled(error.into()) }
    }
}

/// Makes a change once. `change` gets a client whose writes carry the key, and must write only `request` with it.
pub(super) async fn once<T, F: Future<Output = Result<T, ChangeError>>>(
    context: &StepContext,
    request: &impl Serialize,
    change: impl Fn(Client) -> F,
) -> Result<T, StepError> {
    let mut position = 1;
    loop {
        let key = Digest::of_value(&(context.idempotency_key(), position, request));
        match change(context.client().with_idempotency_key(key.to_string())).await {
            Ok(outcome) => return Ok(outcome),
            Err(ChangeError::Failed(_)) if position < context.attempt() => position += 1,
            Err(ChangeError::Failed(error) | ChangeError::Unsettled(error)) => return Err(error),
        }
    }
}
