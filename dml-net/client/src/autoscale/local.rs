//! Child processes as a pool.

use std::{io::ErrorKind, time::Duration};

use async_trait::async_trait;
use tokio::{
    process::{Child, Command},
    time::Instant,
};

use super::{PoolError, WorkerPool};

/// The time after an unexpected exit during which no worker is started, so that a broken one does not restart in a loop.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// The exit code of `worker` for an invalid command line.
const USAGE_EXIT_CODE: i32 = 2;

/// Workers that run as children of this process. Dropping the pool kills them; [`WorkerPool::close`] lets them drain.
#[derive(Debug)]
pub struct LocalWorkers {
    command: Command,
    /// Oldest first.
    running: Vec<Child>,
    stopping: Vec<Child>,
    /// The time and the description of the latest unexpected exit.
    crash: Option<(Instant, String)>,
}

impl LocalWorkers {
    /// Creates an empty pool. `command` must start a worker on a free port, and end it on SIGTERM or,
    /// on a system without signals, when its standard input closes.
    pub fn new(command: std::process::Command) -> Self {
        let mut command = Command::from(command);
        command.kill_on_drop(true);
        Self { command, running: Vec::new(), stopping: Vec::new(), crash: None }
    }

    fn start(&mut self) -> Result<(), PoolError> {
        if let Some((_, crash)) = self.crash.as_ref().filter(|(at, _)| at.elapsed() < RESTART_DELAY) {
            return Err(PoolError::Unavailable(format!("{crash}; waiting before starting another")));
        }
        let child = self.command.spawn().map_err(|error| {
            let message = format!("cannot run {}: {error}", self.command.as_std().get_program().display());
            let is_permanent = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied);
            if is_permanent { PoolError::Misconfigured(message) } else { PoolError::Unavailable(message) }
        })?;
        self.running.push(child);
        Ok(())
    }

    /// Asks the newest workers to stop, because the oldest have the warmest caches.
    fn stop_beyond(&mut self, size: usize) {
        for mut child in self.running.split_off(size.min(self.running.len())) {
            terminate(&mut child);
            self.stopping.push(child);
        }
    }
}

#[cfg(unix)]
fn terminate(child: &mut Child) {
    use rustix::process::{Pid, Signal, kill_process};
    // A child has an ID only until it is reaped, so the ID cannot belong to another process.
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
        let _ = kill_process(pid, Signal::TERM);
    }
}

#[cfg(not(unix))]
fn terminate(child: &mut Child) {
    child.stdin = None;
}

#[async_trait]
impl WorkerPool for LocalWorkers {
    async fn size(&mut self) -> Result<u32, PoolError> {
        self.stopping.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let mut exits = Vec::new();
        self.running.retain_mut(|child| {
            let status = child.try_wait().ok().flatten();
            exits.extend(status);
            status.is_none()
        });
        for status in exits.into_iter().filter(|status| !status.success()) {
            if status.code() == Some(USAGE_EXIT_CODE) {
                return Err(PoolError::Misconfigured(
                    "a worker rejected its options: see `worker --help`".into(),
                ));
            }
            self.crash = Some((Instant::now(), format!("a worker ended unexpectedly ({status})")));
        }
        Ok(self.running.len() as u32)
    }

    async fn resize(&mut self, size: u32) -> Result<(), PoolError> {
        self.stop_beyond(size as usize);
        (self.running.len()..size as usize).try_for_each(|_| self.start())
    }

    async fn close(&mut self) {
        self.stop_beyond(0);
        for child in &mut self.stopping {
            let _ = child.wait().await;
        }
    }
}
