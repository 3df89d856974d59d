//! Starts the hosts of an ONNX model.

use std::{
    io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::OnceLock,
};

use axum::body::Bytes;
use dml_net_transport::process::ScratchDirectory;
use futures_util::future::BoxFuture;
use tokio::process::Command;

use super::{
    OnnxOptions, host_bytes,
    wire::{self, Failure, ModelDescription, Request, Response},
};
use crate::serving::hosts::{
    host::{Host, HostError, LoadError},
    pool::Launcher,
};

pub(super) struct OnnxLauncher {
    options: OnnxOptions,
    model: Bytes,
    /// The library that the first host has found. Later hosts skip the search.
    library: OnceLock<PathBuf>,
}

impl OnnxLauncher {
    pub(super) fn new(options: &OnnxOptions, model: Bytes) -> Result<Self, LoadError> {
        if model.len() as u64 > options.max_model_bytes() {
            return Err(LoadError::Invalid(format!(
                "this worker loads ONNX models of at most {}, which is half of --onnx-memory",
                dml_net_protocol::format::size(options.max_model_bytes())
            )));
        }
        Ok(Self { options: options.clone(), model, library: OnceLock::new() })
    }

    async fn start(&self, threads: usize) -> Result<(Host, ModelDescription), LoadError> {
        let options = &self.options;
        let cannot_start = |error: &dyn std::fmt::Display| {
            LoadError::Unsupported(format!(
                "cannot start {} to run ONNX models: {error}; it must be the program `dml` or `worker` of this release",
                options.program.display()
            ))
        };
        // ONNX Runtime resolves a model's references to external data in the working directory, so that has no data.
        // It is removed when loading ends.
        let directory = ScratchDirectory::new("onnx").map_err(|error| cannot_start(&error))?;
        let runtime = self.library.get().or(options.runtime.as_ref()).map(std::path::absolute).transpose();
        let runtime = runtime.map_err(|error| cannot_start(&error))?;
        let mut host = self.spawn(directory.path()).map_err(|error| cannot_start(&error))?;

        let start = Request::Start { runtime, memory: options.memory_limit() };
        let library = match host.exchange(&start, &[], options.load_timeout()).await {
            Ok((Response::Started(library), _)) => library,
            Ok((Response::Failed(Failure::Rejected(why)), _)) => return Err(LoadError::Unsupported(why)),
            Ok(_) => return Err(cannot_start(&HostError::unexpected())),
            Err(error) => return Err(cannot_start(&error)),
        };
        self.library.get_or_init(|| library);
        let cannot_load = |error| LoadError::Invalid(format!("loading the ONNX model failed: {error}"));
        match host
            .exchange(&Request::Load { threads }, &[wire::file(self.model.clone())], options.load_timeout())
            .await
        {
            Ok((Response::Loaded(description), _)) => Ok((host, description)),
            Ok((Response::Failed(Failure::Rejected(why)), _)) => Err(LoadError::Invalid(why)),
            Ok(_) => Err(cannot_load(HostError::unexpected())),
            Err(error) => Err(cannot_load(error)),
        }
    }

    fn spawn(&self, directory: &Path) -> io::Result<Host> {
        // A relative path would be resolved in the child's directory. A bare name is looked up on the PATH.
        let program = &self.options.program;
        let is_bare_name = program.components().count() == 1;
        let mut command =
            Command::new(if is_bare_name { program.clone() } else { std::path::absolute(program)? });
        command.arg(wire::HOST_ARGUMENT).current_dir(directory).stderr(Stdio::null());
        // By default, the allocator reserves 1 GiB at once, which would count against the memory limit.
        command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
        // Official builds of ONNX Runtime report usage to their vendor, starting before its API can turn that off.
        command.env("ORT_DISABLE_TELEMETRY", "1");
        Host::spawn(command, self.options.memory_limit())
    }
}

impl Launcher for OnnxLauncher {
    fn host_bytes(&self) -> u64 {
        host_bytes(self.model.len() as u64)
    }

    fn launch(&self, threads: usize) -> BoxFuture<'_, Result<(Host, ModelDescription), LoadError>> {
        Box::pin(self.start(threads))
    }
}
