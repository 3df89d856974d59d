//! systemd readiness and watchdog notifications, as described in sd_notify(3). The node counts as alive while
//! it passes the same probe as `--check`.

use std::{
    env,
    ffi::OsStr,
    net::SocketAddr,
    os::unix::{ffi::OsStrExt, net, net::UnixDatagram},
    path::PathBuf,
    time::Duration,
};

use dml_net::view::Role;
use tokio::time::sleep;

use crate::health_check::check;

/// Time between probes while waiting for the node to start.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Notifies systemd once the node at `listen_addr` is ready, then sends keep-alives if the unit has a
/// watchdog. Does nothing unless systemd started the process.
pub async fn notify(listen_addr: SocketAddr, identity: Option<PathBuf>, role: Role) {
    let Some(supervisor) = env::var_os("NOTIFY_SOCKET").and_then(|socket| parse_socket_address(&socket))
    else {
        return;
    };
    let Ok(socket) = UnixDatagram::unbound() else { return };
    let send = |state: &str| {
        if let Err(error) = socket.send_to_addr(state.as_bytes(), &supervisor) {
            tracing::warn!(%error, "cannot notify systemd");
        }
    };
    let is_alive = async || check(listen_addr, identity.as_deref(), role).await.is_ok();
    while !is_alive().await {
        sleep(STARTUP_POLL_INTERVAL).await;
    }
    send("READY=1");
    let watchdog_timeout =
        env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok()).map(Duration::from_micros);
    let Some(watchdog_timeout) = watchdog_timeout else { return };
    loop {
        sleep(watchdog_timeout / 3).await;
        if is_alive().await {
            send("WATCHDOG=1");
        }
    }
}

/// Parses `NOTIFY_SOCKET`, which is a path or an abstract socket name starting with `@`.
fn parse_socket_address(socket: &OsStr) -> Option<net::SocketAddr> {
    match socket.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => {
            <net::SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name).ok()
        }
        _ => net::SocketAddr::from_pathname(socket).ok(),
    }
}
