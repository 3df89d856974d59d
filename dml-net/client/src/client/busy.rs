//! The repetition of requests that workers refuse because they are busy.

use std::time::Duration;

use dml_net_protocol::random::random;
use tokio::time::{Instant, sleep};

use crate::ClientError;

/// The time after the first refusal for which a request is repeated.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The retries of one request.
#[derive(Default)]
pub struct BusyRetries {
    first_refusal: Option<Instant>,
}

impl BusyRetries {
    /// Waits for the `delay` that a worker has asked for. Returns `false` if there is none, or it is time to give up.
    pub async fn wait(&mut self, delay: Option<Duration>) -> bool {
        let Some(delay) = delay else { return false };
        if self.first_refusal.get_or_insert_with(Instant::now).elapsed() + delay > TIMEOUT {
            return false;
        }
        tracing::info!("the cluster is busy; the request will be sent again");
        // Jitter keeps the requests that were refused together from returning together.
        sleep(delay + Duration::from_millis(random() % 500)).await;
        true
    }
}

impl ClientError {
    /// Returns the time after which to repeat the request, if the worker was only busy. The client does that itself
    /// for five minutes, except with a body that is a stream.
    pub fn retry_after(&self) -> Option<Duration> {
        if let Self::Problem(problem) = self { problem.retry_after() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use dml_core::ErrorCode;
    use dml_net_protocol::problem::Problem;
    use dml_net_transport::peer::Peer;

    use super::*;
    use crate::Client;

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_worker_is_asked_again_and_not_forever() {
        for (code, seconds, succeeds) in [
            (ErrorCode::TooMuchAtOnce, 60, true),
            (ErrorCode::TooMuchAtOnce, 400, false),
            (ErrorCode::Unavailable, 1, false),
        ] {
            let ready = Instant::now() + Duration::from_secs(seconds);
            let respond = move || async move {
                if Instant::now() < ready { Err(Problem::of(code, "")) } else { Ok("7") }
            };
            let client = Client::new([Peer::router(Router::new().fallback(respond))]);
            assert_eq!(client.get::<u8>("/").await.is_ok(), succeeds);
        }
    }
}
