//! The options that decide when a worker shuts down.

use std::time::Duration;

use dml_net::{Worker, protocol::format};

use crate::signal;

const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);

/// The time that the rest of a shutdown takes at most.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The triggers of a worker's shutdown, and the time that it takes to drain.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// On SIGTERM, take no new work and wait up to this long for running work, such as 5m; at most 1d
    /// [default: stop within 5 s]
    #[arg(long, value_name = "DURATION", env = "DML_DRAIN_TIMEOUT", hide_env_values = true, value_parser = parse_duration)]
    drain_timeout: Option<Duration>,
    /// Also shut down when standard input closes, so that the worker does not outlive `dml autoscale local`
    #[arg(long, env = "DML_STOP_WITH_STDIN", hide = true)]
    stop_with_stdin: bool,
}

impl DrainArgs {
    /// Waits for a request to shut down. Then drains the worker until it is idle, the time is up, or the user presses
    /// Ctrl-C. As with [`signal::shutdown`], the call itself installs the signal handlers.
    pub fn drain_on_shutdown(&self, worker: &Worker) -> impl Future<Output = ()> {
        self.drain_after(signal::shutdown(), worker)
    }

    async fn drain_after(&self, signaled: impl Future<Output = ()>, worker: &Worker) {
        let longest = self.drain_timeout.unwrap_or_default() + STOP_TIMEOUT;
        tokio::select! {
            () = signaled => {}
            () = signal::stdin_closed(longest), if self.stop_with_stdin => {}
        }
        let Some(timeout) = self.drain_timeout else { return };
        tracing::info!(
            timeout_s = timeout.as_secs(),
            "draining: finishing the running work and taking no more"
        );
        tokio::select! {
            () = worker.drain() => {}
            () = tokio::time::sleep(timeout) => tracing::warn!("the drain timed out; other workers will repeat the work"),
            () = signal::interrupted() => {}
        }
    }
}

/// Parses a duration from `1s` to `1d`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = format::parse_duration(text).filter(|duration| *duration <= MAX_DURATION);
    duration.ok_or_else(|| "expected a duration from 1s to 1d, such as 30s or 5m".into())
}
