//! Child processes that end together with all that they start: a process group on Unix, and a job object on Windows.
//!
//! Neither gets the Ctrl-C of the worker's terminal, because the worker still answers requests while it shuts down.

mod scratch;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;
mod watchdog;

use std::{
    env,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use tokio::process::Command;

pub use self::{
    scratch::{ScratchDirectory, remove_abandoned_scratch},
    system::ProcessGroup,
    watchdog::Watchdog,
};

/// The variables without which programs on Windows cannot find the system's libraries or open a socket.
const WINDOWS_VARIABLES: [&str; 8] = [
    "COMSPEC",
    "NUMBER_OF_PROCESSORS",
    "PATHEXT",
    "PROCESSOR_ARCHITECTURE",
    "SYSTEMDRIVE",
    "SYSTEMROOT",
    "USERNAME",
    "WINDIR",
];

static IS_BACKGROUND: AtomicBool = AtomicBool::new(false);

/// Gives all later work units and child processes a low priority, because somebody works at this machine.
pub fn work_in_background() {
    IS_BACKGROUND.store(true, Ordering::Relaxed);
}

/// Returns `true` after [`work_in_background`].
pub fn is_background() -> bool {
    IS_BACKGROUND.load(Ordering::Relaxed)
}

/// Makes a command run in `directory`, which is also its home, and without the worker's environment variables.
pub fn isolate(command: &mut Command, directory: &Path) {
    command.current_dir(directory).env_clear();
    command.env("HOME", directory).env("TMPDIR", directory).env("LANG", "C.UTF-8");
    if cfg!(windows) {
        command.envs(["USERPROFILE", "TEMP", "TMP"].map(|name| (name, directory))).env("PYTHONUTF8", "1");
        command.envs(WINDOWS_VARIABLES.into_iter().filter_map(|name| Some((name, env::var_os(name)?))));
    }
}
