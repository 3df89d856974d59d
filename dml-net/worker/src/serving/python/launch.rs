//! Extracts a package, prepares its environment, and starts its hosts.

use std::{fs, process::Stdio, time::Duration};

use axum::body::Bytes;
use dml_compute::import::{code, python::Manifest};
use dml_core::Digest;
use dml_net_transport::process::ScratchDirectory;
use dml_net_workflows::{CodeRequirements, EnvironmentError, Interpreter};
use futures_util::future::BoxFuture;

use super::{PythonOptions, host_bytes};
use crate::serving::{
    hosts::{
        host::{Host, HostError, LoadError},
        pool::Launcher,
    },
    onnx::wire::{Failure, ModelDescription, Request, Response},
};

const HOST: &str = include_str!("host.py");

/// The packages that the host imports.
const HOST_PACKAGES: [&str; 2] = ["pandas", "pyarrow"];

/// The time that importing libraries and loading weights may take even if runs get less.
const MIN_LOAD_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct PythonLauncher {
    /// Has the host's script, and the package's files in `model`.
    directory: ScratchDirectory,
    interpreter: Interpreter,
    package_bytes: u64,
    timeout: Duration,
    memory: Option<u64>,
}

impl PythonLauncher {
    pub(super) async fn new(
        options: &PythonOptions,
        owner: &str,
        manifest: &Manifest,
        package: Bytes,
    ) -> Result<Self, LoadError> {
        let package_bytes = package.len() as u64;
        let extract = move || {
            let no_space =
                |error| LoadError::Unsupported(format!("cannot create a temporary directory: {error}"));
            let directory = ScratchDirectory::new("model").map_err(no_space)?;
            fs::write(directory.path().join("dml_host.py"), HOST).map_err(no_space)?;
            code::unpack(&package, &directory.path().join("model"))
                .map_err(|error| LoadError::Invalid(error.to_string()))?;
            Ok((directory, Digest::of(&package)))
        };
        let extracted = tokio::task::spawn_blocking(extract).await;
        let (directory, digest) = extracted.map_err(|error| LoadError::Invalid(error.to_string()))??;
        let code = CodeRequirements {
            directory: &directory.path().join("model"),
            digest,
            program: manifest.program.as_deref(),
            version: manifest.python.as_deref(),
            extra: &HOST_PACKAGES,
        };
        let interpreter = options.programs.interpreter(owner, code).await.map_err(|error| match error {
            EnvironmentError::Unsupported(why) => LoadError::Unsupported(why),
            EnvironmentError::Failed(why) => LoadError::Invalid(why),
        })?;
        Ok(Self {
            directory,
            interpreter,
            package_bytes,
            timeout: options.limits.timeout,
            memory: options.limits.memory_limit(),
        })
    }

    async fn start(&self, threads: usize) -> Result<(Host, ModelDescription), LoadError> {
        let mut command = self.interpreter.command(self.directory.path());
        command.args(["-I", "-Xutf8", "-u", "dml_host.py"]).stderr(Stdio::piped());
        command.arg(self.timeout.as_secs_f64().to_string()).arg(self.memory.unwrap_or(0).to_string());
        for variable in ["OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS", "RAYON_NUM_THREADS"] {
            command.env(variable, threads.to_string());
        }
        // Arrow's default allocator reserves far more than it uses, which would count against the memory limit.
        command.env("ARROW_DEFAULT_MEMORY_POOL", "system").env("MLFLOW_DISABLE_TELEMETRY", "true");
        let cannot_start = |error| {
            LoadError::Unsupported(format!("cannot start {}: {error}", self.interpreter.path.display()))
        };
        let mut host = Host::spawn(command, self.memory).map_err(cannot_start)?;
        // A model in a native call can hold the interpreter's lock, so the host cannot end itself.
        host.end_with_worker(self.directory.path());
        let error =
            match host.exchange(&Request::Load { threads }, &[], self.timeout.max(MIN_LOAD_TIMEOUT)).await {
                Ok((Response::Loaded(description), _)) => return Ok((host, description)),
                Ok((Response::Failed(Failure::Rejected(why)), _)) => return Err(LoadError::Invalid(why)),
                Ok(_) => HostError::unexpected(),
                Err(error) => error,
            };
        Err(LoadError::Invalid(format!("loading the Python model failed: {error}{}", host.last_output())))
    }
}

impl Launcher for PythonLauncher {
    fn host_bytes(&self) -> u64 {
        host_bytes(self.package_bytes)
    }

    fn launch(&self, threads: usize) -> BoxFuture<'_, Result<(Host, ModelDescription), LoadError>> {
        Box::pin(self.start(threads))
    }
}
