//! A worker's settings for imported ONNX models.

use std::{path::PathBuf, time::Duration};

/// Maximum size of an ONNX file, which is that of a Protocol Buffers message.
#[doc(hidden)]
pub const MAX_FILE_BYTES: u64 = i32::MAX as u64;

/// The time that loading a model may take even if runs get less.
const MIN_LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a worker finds ONNX Runtime, and the limits of the child processes that run ONNX and Python models.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct OnnxOptions {
    /// The program to run as the child process: `dml` or `worker`. The default is `dml` on the `PATH`.
    pub program: PathBuf,
    /// ONNX Runtime's shared library, or a directory that contains it. With `None`, the library of an installed
    /// `onnxruntime` wheel is used.
    pub runtime: Option<PathBuf>,
    /// The time after which a run is stopped. The default is 30 s.
    pub timeout: Duration,
    /// The memory that one child process may allocate, in bytes. `None` means half of the worker's process limit.
    pub memory: Option<u64>,
}

impl Default for OnnxOptions {
    fn default() -> Self {
        Self { program: "dml".into(), runtime: None, timeout: Duration::from_secs(30), memory: None }
    }
}

impl OnnxOptions {
    /// Returns the size of the largest model that can be loaded. A host holds both the file and the parsed graph.
    pub(super) fn max_model_bytes(&self) -> u64 {
        self.memory_limit().map_or(MAX_FILE_BYTES, |limit| MAX_FILE_BYTES.min(limit / 2))
    }

    pub(crate) fn memory_limit(&self) -> Option<u64> {
        self.memory.or_else(|| Some(dml_compute::memory::process_limit()? / 2))
    }

    pub(super) fn load_timeout(&self) -> Duration {
        self.timeout.max(MIN_LOAD_TIMEOUT)
    }
}
