//! Runs an image with docker or podman.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use dml_net_protocol::random::random;
use tokio::process::Command;

use super::process;
use crate::{StepContext, StepError};

/// The path at which a container sees its working directory.
pub(super) const MOUNT_POINT: &str = "/dml";

/// The time after which a removal is repeated, in case the engine was still creating the container.
const SECOND_REMOVAL_DELAY: Duration = Duration::from_secs(2);

/// A container that is removed on drop. Killing the engine's client would leave it running.
pub(super) struct Container {
    engine: PathBuf,
    is_podman: bool,
    name: String,
    may_exist: bool,
}

impl Container {
    /// Chooses a name for the container of an attempt.
    pub(super) fn new(engine: PathBuf, is_podman: bool, context: &StepContext) -> Self {
        let name = format!("dml-{}-{:016x}", context.idempotency_key(), random());
        Self { engine, is_podman, name, may_exist: true }
    }

    /// Runs an image to its end, with `directory` mounted at [`MOUNT_POINT`].
    pub(super) async fn run(
        mut self,
        image: &str,
        args: &[String],
        variables: &BTreeMap<String, String>,
        directory: &Path,
        context: &StepContext,
    ) -> Result<(), StepError> {
        // The client keeps the worker's environment, which tells it where the engine is. The container gets none of it.
        let mut command = Command::new(&self.engine);
        command.args(["run", "--rm", "--name", &self.name, "--workdir", MOUNT_POINT]);
        command.args(["--cap-drop", "ALL", "--security-opt", "no-new-privileges"]);
        command.arg("--volume").arg(format!("{}:{MOUNT_POINT}", directory.display()));
        if self.is_podman {
            // By default podman copies the proxy variables, which may hold a password. Its root is the worker's account.
            command.args(["--http-proxy=false", "--user", "0:0"]);
        } else {
            #[cfg(unix)]
            {
                use rustix::process::{getegid, geteuid};
                command.arg("--user").arg(format!("{}:{}", geteuid().as_raw(), getegid().as_raw()));
            }
        }
        if let Some(bytes) = context.declared_memory() {
            command.arg("--memory").arg(bytes.to_string());
        }
        for (name, value) in variables {
            command.arg("--env").arg(format!("{name}={value}"));
        }
        // The image cannot start with a dash, and the engine reads no options after it.
        command.arg(image).args(args);
        process::run(command, directory, &self.removal(), context).await?;
        self.may_exist = false;
        Ok(())
    }

    /// Returns the command line that stops and removes the container.
    fn removal(&self) -> [&OsStr; 4] {
        [self.engine.as_ref(), "rm".as_ref(), "--force".as_ref(), self.name.as_ref()]
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if !self.may_exist {
            return;
        }
        let [engine, args @ ..] = self.removal();
        let mut removal = std::process::Command::new(engine);
        removal.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // This starts before the thread, so that it also happens if the worker is about to exit.
        match removal.spawn() {
            Ok(mut first) => drop(std::thread::spawn(move || {
                first.wait()?;
                std::thread::sleep(SECOND_REMOVAL_DELAY);
                removal.status()
            })),
            Err(error) => tracing::warn!(%error, container = self.name, "cannot remove a container"),
        }
    }
}
