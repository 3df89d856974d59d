//! The worker's end of one host: starts the child process and exchanges frames with it.

use std::{
    io,
    path::Path,
    process::Stdio,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use dml_net_protocol::{
    format::{size, span},
    tensor::Tensor,
};
use dml_net_transport::{
    memory::{Reservation, child::resident_bytes},
    process::{ProcessGroup, Watchdog},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use crate::serving::onnx::wire::{self, Failure, Request, Response};

/// The time to wait for the exit status of a host that has closed its pipes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(200);

/// The size of the end of a host's standard error that an error message includes.
const KEPT_OUTPUT_BYTES: usize = 2048;

/// The reason why a model was not loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[doc(hidden)]
pub enum LoadError {
    /// This worker lacks the runtime, or may not run it. The message says what to install.
    #[error("{0}")]
    Unsupported(String),
    /// The model is corrupt, contradicts its declaration or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
}

/// The reason why a host can no longer be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error("it did not finish within {} (--onnx-timeout)", span(.0.as_secs()))]
    Timeout(Duration),
    #[error("it needs more than {} of memory (--onnx-memory)", .0.map_or("the available amount".into(), size))]
    OutOfMemory(Option<u64>),
    #[error("its process ended with {0}, possibly at its memory limit (--onnx-memory)")]
    Exited(std::process::ExitStatus),
    #[error("its process sent an invalid response: {0}")]
    Protocol(io::Error),
}

/// A child process that has loaded a model. Dropping it kills the process.
pub(crate) struct Host {
    child: Child,
    stdin: BufWriter<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    memory: Option<u64>,
    /// It includes the processes that a model starts.
    group: Arc<ProcessGroup>,
    _watchdog: Option<Watchdog>,
    last_output: Arc<Mutex<Vec<u8>>>,
    /// The tasks that measure the process and read its standard error, until it is dropped.
    tasks: JoinSet<()>,
}

impl Host {
    /// Starts a host whose allocations are limited to `memory`. Its standard error is kept if `command` pipes it.
    pub(crate) fn spawn(mut command: Command, memory: Option<u64>) -> io::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut child, group) = ProcessGroup::spawn(command, memory)?;
        let group = Arc::new(group);
        let stdin = BufWriter::new(child.stdin.take().expect("the input is piped"));
        let stdout = BufReader::new(child.stdout.take().expect("the output is piped"));
        let last_output = Arc::<Mutex<Vec<u8>>>::default();
        let mut tasks = JoinSet::new();
        if let Some(stderr) = child.stderr.take() {
            tasks.spawn(keep_end(stderr, last_output.clone()));
        }
        // Only on Linux can a host limit itself.
        if let Some(limit) = memory.filter(|_| !cfg!(target_os = "linux")) {
            tasks.spawn(kill_above(Arc::downgrade(&group), limit));
        }
        Ok(Self { group, _watchdog: None, child, stdin, stdout, memory, last_output, tasks })
    }

    /// Has the host killed, and `directory` removed, if the worker dies.
    pub(crate) fn end_with_worker(&mut self, directory: &Path) {
        self._watchdog = Watchdog::start(&self.group, directory, &[]);
    }

    /// Keeps `reservation` at the size of the process from now on.
    pub(crate) fn charge(&mut self, reservation: Reservation) {
        self.tasks.spawn(account(Arc::downgrade(&self.group), reservation));
    }

    /// Returns the end of the standard error as further lines of a message, or nothing.
    pub(crate) fn last_output(&self) -> String {
        let output = self.last_output.lock().expect("lock poisoned");
        match String::from_utf8_lossy(&output).trim() {
            "" => String::new(),
            text => format!("\nIts last output:\n{text}"),
        }
    }

    /// Returns `false` if the process has ended, for example because the kernel killed it to free memory.
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a request and returns the response. After an error or a cancellation, the host must be dropped.
    pub(crate) async fn exchange(
        &mut self,
        request: &Request,
        tensors: &[Tensor],
        limit: Duration,
    ) -> Result<(Response, Vec<Tensor>), HostError> {
        let exchange = async {
            self.send(request, tensors).await?;
            self.receive().await
        };
        match timeout(limit, exchange).await.map_err(|_| HostError::Timeout(limit))? {
            Ok((Response::Failed(Failure::OutOfMemory), _)) => Err(HostError::OutOfMemory(self.memory)),
            Ok(response) => Ok(response),
            Err(error) => match timeout(EXIT_TIMEOUT, self.child.wait()).await {
                Ok(Ok(status)) => Err(HostError::Exited(status)),
                Ok(Err(_)) | Err(_) => Err(HostError::Protocol(error)),
            },
        }
    }

    async fn send(&mut self, request: &Request, tensors: &[Tensor]) -> io::Result<()> {
        self.stdin.write_all(&wire::encode_header(request, tensors)?).await?;
        for tensor in tensors {
            self.stdin.write_all(tensor.data()).await?;
        }
        self.stdin.flush().await
    }

    async fn receive(&mut self) -> io::Result<(Response, Vec<Tensor>)> {
        let mut prefix = [0; 4];
        self.stdout.read_exact(&mut prefix).await?;
        let json = self.read(wire::header_length(prefix)?).await?;
        let header = wire::decode_header(&json, wire::MAX_OUTPUT_BYTES)?;
        let mut tensors = Vec::new();
        for tensor in header.tensors {
            let data = self.read(tensor.bytes).await?;
            tensors.push(tensor.with_data(data)?);
        }
        Ok((header.message, tensors))
    }

    async fn read(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stdout.read_exact(&mut bytes).await?;
        Ok(bytes)
    }
}

async fn keep_end(mut stderr: ChildStderr, kept: Arc<Mutex<Vec<u8>>>) {
    let mut buffer = vec![0; 8192];
    while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
        let mut kept = kept.lock().expect("lock poisoned");
        kept.extend_from_slice(&buffer[..length]);
        let excess = kept.len().saturating_sub(KEPT_OUTPUT_BYTES);
        kept.drain(..excess);
    }
}

/// Returns the memory of a host, or `None` once that has been dropped.
async fn measure(group: &Weak<ProcessGroup>) -> Option<u64> {
    // Elsewhere the first process may be only a launcher. Here, finding the others would be slow.
    if cfg!(target_os = "linux") {
        return Some(resident_bytes(group.upgrade()?.leader()));
    }
    let gauge = group.upgrade()?.gauge();
    spawn_blocking(gauge).await.ok()
}

/// Charges a host to the budget at its measured size. Where that is unknown, the estimate stays.
async fn account(group: Weak<ProcessGroup>, reservation: Reservation) {
    while let Some(bytes) = measure(&group).await {
        if bytes > 0 {
            reservation.set(bytes.next_multiple_of(1 << 20));
        }
        sleep(MEASUREMENT_INTERVAL).await;
    }
}

async fn kill_above(group: Weak<ProcessGroup>, limit: u64) {
    while measure(&group).await.is_some_and(|bytes| bytes <= limit) {
        sleep(MEASUREMENT_INTERVAL).await;
    }
    group.upgrade().inspect(|group| group.kill());
}

impl HostError {
    pub(crate) fn unexpected() -> Self {
        Self::Protocol(io::Error::other("it does not match the request"))
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_above_its_limit_is_killed() {
        let mut command = Command::new("sleep");
        command.arg("600");
        let mut host = Host::spawn(command, None).unwrap();
        kill_above(Arc::downgrade(&host.group), 1).await;
        assert!(!host.child.wait().await.unwrap().success());
    }
}
