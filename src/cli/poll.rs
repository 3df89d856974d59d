//! Waits for a rollout or a task by long polling.

use std::time::Duration;

use dml_net::ClientError;

use crate::cli::error::CliError;

/// The longest that one request waits, and thus the interval between progress updates.
const WAIT: Duration = Duration::from_millis(500);

/// The number of consecutive failed requests after which the cluster counts as unreachable.
const MAX_FAILURES: u32 = 30;

/// Calls `fetch` with the time to wait until `is_done` accepts its result. Outlasts a leader election or a worker's
/// restart. On Ctrl-C, fails with the message `interrupted`.
pub(crate) async fn until<T>(
    fetch: impl AsyncFn(Duration) -> Result<T, ClientError>,
    mut is_done: impl FnMut(&T) -> bool,
    interrupted: String,
) -> Result<T, CliError> {
    let polling = async {
        let mut failures = 0;
        loop {
            match fetch(WAIT).await.map_err(CliError::from) {
                Ok(state) if is_done(&state) => return Ok(state),
                Ok(_) => failures = 0,
                Err(error) if error.is_fatal() && failures < MAX_FAILURES => {
                    failures += 1;
                    tokio::time::sleep(WAIT).await;
                }
                Err(error) => return Err(error),
            }
        }
    };
    tokio::select! {
        outcome = polling => outcome,
        () = program::signal::interrupted() => Err(CliError::interrupted(interrupted)),
    }
}
