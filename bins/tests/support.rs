//! Helpers shared by the tests of the programs.

pub(crate) mod checks;
pub(crate) mod cluster;
pub(crate) mod http;
pub(crate) mod machine;

use std::{
    io::Write,
    net::SocketAddr,
    process::{Child, Command},
};

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};

/// Prints a line to stderr, bypassing the test harness's output capture.
pub(crate) fn eprint_uncaptured(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Removes the caller's `DML_*`, `AWS_*`, proxy and width settings from a command's environment, and keeps the command
/// away from the caller's AWS profiles, the instance metadata service, Amazon's endpoints and the local network.
pub(crate) fn clean(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_ascii_uppercase();
        if upper.starts_with("DML_")
            || upper.starts_with("AWS_")
            || upper.ends_with("_PROXY")
            || upper == "COLUMNS"
        {
            command.env_remove(name);
        }
    }
    command.envs([
        ("DML_NO_DISCOVERY", "true"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ])
}

/// Returns a free loopback address for a program that starts later, or more than once.
pub(crate) fn reserve_address() -> SocketAddr {
    reserve(([127, 0, 0, 1], 0).into()).unwrap()
}

/// Reserves a given address, or any port for port 0.
pub(crate) fn reserve(address: SocketAddr) -> std::io::Result<SocketAddr> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(address)?;
    socket.set_reuseaddr(true)?;
    let address = socket.local_addr()?;
    // While this socket is open, Linux lets a program listen on the port, but never picks the port for another test.
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    Ok(address)
}

/// Sends a signal to a child process.
#[cfg(unix)]
pub(crate) fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

/// Requests a graceful shutdown.
pub(crate) fn terminate(process: &Child) {
    #[cfg(unix)]
    signal(process, Signal::TERM);
    #[cfg(windows)]
    program::signal::request_stop(process.id()).unwrap();
}
