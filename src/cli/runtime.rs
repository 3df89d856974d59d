//! Runs a future on an async runtime of its own.

use std::time::Duration;

use tokio::runtime::Runtime;

use crate::cli::error::CliError;

/// The time that a runtime's threads get to end. One may never do so, for example if it reads from the terminal.
///
/// When a process exits, Windows kills its other threads, and then runs the libraries' cleanup. That can wait forever for
/// a lock that a killed thread held, as it does for the heap under Wine. Other systems need no wait.
const JOIN_TIMEOUT: Duration = Duration::from_secs(if cfg!(windows) { 1 } else { 0 });

/// Runs `work`, and then ends every task that it has spawned.
pub(super) fn run<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = Runtime::new()
        .map_err(|error| CliError::failed(format!("cannot start the async runtime: {error}")))?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_timeout(JOIN_TIMEOUT);
    outcome
}

#[cfg(all(test, windows))]
mod tests {
    use std::{sync::Arc, thread::sleep};

    use tokio::{sync::oneshot, task::spawn_blocking};

    use super::*;

    #[test]
    fn no_busy_thread_is_left_for_windows_to_kill() {
        let resource = Arc::new(());
        let in_use = resource.clone();
        let outcome = run(async {
            let (started, has_started) = oneshot::channel();
            spawn_blocking(move || {
                started.send(()).unwrap();
                sleep(Duration::from_millis(100));
                drop(in_use);
            });
            Ok(has_started.await)
        });
        assert!(outcome.is_ok());
        assert_eq!(Arc::strong_count(&resource), 1);
    }
}
