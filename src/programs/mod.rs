//! The programs `dml`, `db` and `worker`, with the algorithms and steps of the program that embeds them.
#![allow(clippy::print_stdout, reason = "a command-line program prints to its user")]

mod db;
mod worker;

use std::{fmt, process::ExitCode};

use dml_compute::Registry;
use dml_net::workflows::Step;

use crate::{additions::Additions, cli};

/// Runs `dml`, `db` or `worker` in your own executable, with your algorithms and workflow steps.
///
/// The executable has all commands and options of the original, and joins the same clusters.
///
/// ```no_run
/// #[global_allocator]
/// static ALLOCATOR: dml::Allocator = dml::Allocator;
///
/// fn main() -> std::process::ExitCode {
///     // Call `Registry::add` for each of your learners.
///     let registry = dml::Registry::default();
///     dml::Program::new().registry(registry).run_dml()
/// }
/// ```
///
/// The `run` methods take over the process. They parse its arguments, start a runtime, handle signals, and may execute the
/// program again, for example to run an ONNX model. Call one from a synchronous `main` that prints and reads nothing before.
/// On Windows, link with a stack of 8 MiB, which is the default elsewhere.
#[derive(Default)]
#[must_use]
pub struct Program {
    additions: Additions,
}

impl Program {
    /// Creates a program with the built-in algorithms and steps.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the algorithms that the program trains and predicts with.
    ///
    /// Its workers get the label `algorithm=NAME` for each custom algorithm. The trainings, studies and batch predictions
    /// that they accept require that label, so the cluster may also have workers without the algorithm.
    pub fn registry(mut self, registry: Registry) -> Self {
        self.additions.registry = registry;
        self
    }

    /// Adds a custom kind of workflow step.
    pub fn step(mut self, step: impl Step) -> Self {
        self.additions.workflows.add_step(step);
        self
    }

    /// Runs the command line of `dml`.
    pub fn run_dml(self) -> ExitCode {
        prepare_for_work();
        cli::main(self.additions)
    }

    /// Runs a `worker` node until the process is signaled to stop.
    pub fn run_worker(self) -> ExitCode {
        prepare_for_work();
        worker::main(self.additions)
    }

    /// Runs a `db` node until the process is signaled to stop. It computes nothing, so it uses no algorithm or step.
    pub fn run_db(self) -> ExitCode {
        db::main()
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").finish_non_exhaustive()
    }
}

/// Prepares a process that may start a worker. Both steps may replace the process, so they come before any input is read.
fn prepare_for_work() {
    program::onnx_host::run_if_requested();
    #[cfg(target_os = "linux")]
    program::allocator::configure();
}
