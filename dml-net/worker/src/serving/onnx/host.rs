//! The worker's end of one host: starts the child process and exchanges frames with it.

use std::{io, path::PathBuf, process::Stdio, time::Duration};

use axum::body::Bytes;
use dml_net_protocol::{
    format::{size, span},
    tensor::Tensor,
};
use dml_net_transport::memory::{Reservation, child::resident_bytes};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter},
    process::{Child, ChildStdin, ChildStdout, Command},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    options::OnnxOptions,
    wire::{self, Failure, ModelDescription, Request, Response},
};

/// The time to wait for the exit status of a host that has closed its pipes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(200);

/// The reason why a model was not loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[doc(hidden)]
pub enum LoadError {
    /// This worker cannot run any ONNX model. The message says what to install.
    #[error("{0}")]
    Unsupported(String),
    /// The model is corrupt, contradicts its declaration or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
}

/// The reason why a host can no longer be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostError {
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
pub(super) struct Host {
    child: Child,
    stdin: BufWriter<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    memory: Option<u64>,
    /// Keeps the reservation at the size of the process, until it is dropped.
    accounting: JoinSet<()>,
}

impl Host {
    /// Starts a host and loads `model`. Also returns the library that the host found.
    pub(super) async fn start(
        options: &OnnxOptions,
        threads: usize,
        model: Bytes,
        reservation: Reservation,
    ) -> Result<(Self, PathBuf, ModelDescription), LoadError> {
        let cannot_start = |error: &dyn std::fmt::Display| {
            LoadError::Unsupported(format!(
                "cannot start {} to run ONNX models: {error}; it must be the program `dml` or `worker` of this release",
                options.program.display()
            ))
        };
        // ONNX Runtime resolves a model's references to external data in the working directory, so that is empty.
        // It is removed when loading ends.
        let directory = tempfile::tempdir().map_err(|error| cannot_start(&error))?;
        let runtime = options.runtime.as_ref().map(std::path::absolute).transpose();
        let runtime = runtime.map_err(|error| cannot_start(&error))?;
        let mut host = Self::spawn(options, directory.path()).map_err(|error| cannot_start(&error))?;

        let start = Request::Start { runtime, memory: host.memory };
        let library = match host.exchange(&start, &[], options.load_timeout()).await {
            Ok((Response::Started(library), _)) => library,
            Ok((Response::Failed(Failure::Rejected(why)), _)) => return Err(LoadError::Unsupported(why)),
            Ok(_) => return Err(cannot_start(&HostError::unexpected())),
            Err(error) => return Err(cannot_start(&error)),
        };
        let cannot_load = |error| LoadError::Invalid(format!("loading the ONNX model failed: {error}"));
        match host.exchange(&Request::Load { threads }, &[wire::file(model)], options.load_timeout()).await {
            Ok((Response::Loaded(description), _)) => {
                if let Some(process) = host.child.id() {
                    host.accounting.spawn(account(process, reservation));
                }
                Ok((host, library, description))
            }
            Ok((Response::Failed(Failure::Rejected(why)), _)) => Err(LoadError::Invalid(why)),
            Ok(_) => Err(cannot_load(HostError::unexpected())),
            Err(error) => Err(cannot_load(error)),
        }
    }

    fn spawn(options: &OnnxOptions, directory: &std::path::Path) -> io::Result<Self> {
        // A relative path would be resolved in the child's directory. A bare name is looked up on the PATH.
        let is_bare_name = options.program.components().count() == 1;
        let program =
            if is_bare_name { options.program.clone() } else { std::path::absolute(&options.program)? };
        let mut command = Command::new(program);
        command.arg(wire::HOST_ARGUMENT).current_dir(directory).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // By default, the allocator reserves 1 GiB at once, which would count against the memory limit.
        command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
        // Official builds of ONNX Runtime report usage to their vendor, starting before its API can turn that off.
        command.env("ORT_DISABLE_TELEMETRY", "1");
        // Ctrl-C in a terminal must reach only the worker, which still answers requests while it shuts down.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn()?;
        let stdin = BufWriter::new(child.stdin.take().expect("the input is piped"));
        let stdout = BufReader::new(child.stdout.take().expect("the output is piped"));
        Ok(Self { child, stdin, stdout, memory: options.memory_limit(), accounting: JoinSet::new() })
    }

    /// Returns `false` if the process has ended, for example because the kernel killed it to free memory.
    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a request and returns the response. After an error or a cancellation, the host must be dropped.
    pub(super) async fn exchange(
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

/// Charges a process to the budget at its measured size. Where that is unknown, the estimate stays.
async fn account(process: u32, reservation: Reservation) {
    loop {
        if let bytes @ 1.. = resident_bytes(process) {
            reservation.set(bytes.next_multiple_of(1 << 20));
        }
        sleep(MEASUREMENT_INTERVAL).await;
    }
}

impl HostError {
    pub(super) fn unexpected() -> Self {
        Self::Protocol(io::Error::other("it does not match the request"))
    }
}
