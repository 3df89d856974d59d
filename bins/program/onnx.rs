//! Options for imported ONNX models.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Command, FromArgMatches};
use dml_net::{protocol::format::parse_duration, serving::onnx::OnnxOptions};

use crate::resources::parse_size;

/// The smallest memory limit under which ONNX Runtime can load a small model.
const MIN_MEMORY: u64 = 256 << 20;

/// Where workers find ONNX Runtime, and the limits of the processes that run it.
#[derive(Debug, Args)]
pub struct OnnxArgs {
    /// Run imported ONNX models with this ONNX Runtime library, or the one in this directory [default: that of an
    /// installed onnxruntime wheel]
    #[arg(long, value_name = "PATH", env = "DML_ONNX_RUNTIME", hide_env_values = true)]
    onnx_runtime: Option<PathBuf>,
    /// Stop a run of an ONNX or Python model after this time, such as 10s or 5m [default: 30s]
    #[arg(long, value_name = "TIME", env = "DML_ONNX_TIMEOUT", hide_env_values = true, value_parser = parse_timeout)]
    onnx_timeout: Option<Duration>,
    /// Limit each process that runs an ONNX or Python model to this much memory [default: half of --memory]
    #[arg(long, value_name = "SIZE", env = "DML_ONNX_MEMORY", hide_env_values = true, value_parser = parse_memory)]
    onnx_memory: Option<u64>,
}

impl OnnxArgs {
    /// Reads the environment variables, for a command that does not have the flags.
    pub fn from_env() -> Result<Self, String> {
        let matches = Self::augment_args(Command::new("dml")).try_get_matches_from(["dml"]);
        matches.and_then(|matches| Self::from_arg_matches(&matches)).map_err(|error| {
            let reason = std::error::Error::source(&error).map_or("it is empty".into(), ToString::to_string);
            format!("DML_ONNX_RUNTIME, DML_ONNX_TIMEOUT or DML_ONNX_MEMORY is invalid: {reason}")
        })
    }

    /// Returns the options for a worker with this memory limit, which runs this program as its child process.
    pub fn options(&self, worker_memory: Option<u64>) -> OnnxOptions {
        let mut options = OnnxOptions::default();
        if cfg!(target_os = "linux") {
            // Unlike the program's path, this still leads to the running version after an upgrade in place.
            options.program = "/proc/self/exe".into();
        } else if let Ok(program) = std::env::current_exe() {
            options.program = program;
        }
        options.runtime = self.onnx_runtime.clone();
        options.timeout = self.onnx_timeout.unwrap_or(options.timeout);
        options.memory = self.onnx_memory.or(worker_memory.map(|memory| MIN_MEMORY.max(memory / 2)));
        options
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a time such as 10s or 5m".into())
}

fn parse_memory(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if bytes < MIN_MEMORY => {
            Err(format!("ONNX Runtime needs at least {}MiB; is the unit missing?", MIN_MEMORY >> 20))
        }
        bytes => Ok(bytes),
    }
}
