//! Waits for termination signals.

/// Returns a future that completes on Ctrl-C or SIGTERM, or when the terminal closes.
///
/// The call itself installs the handlers. A server must make it before announcing its address, because until then a
/// signal kills the process.
#[cfg(unix)]
pub fn shutdown() -> impl Future<Output = ()> {
    use tokio::signal::unix::{SignalKind, signal};
    let hangup = (!ignores_hangup()).then(SignalKind::hangup);
    let kinds = [Some(SignalKind::interrupt()), Some(SignalKind::terminate()), hangup];
    let [interrupted, terminated, hung_up] = kinds.map(|kind| {
        let handler = kind.and_then(|kind| signal(kind).ok());
        async move {
            match handler {
                Some(mut handler) => handler.recv().await,
                None => std::future::pending().await,
            }
        }
    });
    async move {
        tokio::select! {
            _ = interrupted => {}
            _ = terminated => {}
            _ = hung_up => {}
        }
    }
}

/// Returns `true` under `nohup`, whose purpose a handler would defeat.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    use std::io::{IsTerminal, stderr, stdout};
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()) {
        Some(ignored) => ignored & 1 == 1,
        // Only Linux tells. `nohup` also redirects all output that goes to a terminal.
        None => !stdout().is_terminal() && !stderr().is_terminal(),
    }
}

/// Returns a future that completes on Ctrl-C, Ctrl-Break or [`request_stop`], or when the window or the session ends.
///
/// In the last two cases, Windows ends the process five seconds later.
#[cfg(windows)]
pub fn shutdown() -> impl Future<Output = ()> {
    use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_logoff};
    let handlers = (ctrl_c(), ctrl_break(), ctrl_close(), ctrl_logoff());
    let requested = stop_requested();
    async move {
        let (Ok(mut interrupt), Ok(mut r#break), Ok(mut close), Ok(mut logoff)) = handlers else {
            return requested.await;
        };
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = r#break.recv() => {}
            _ = close.recv() => {}
            _ = logoff.recv() => {}
            () = requested => {}
        }
    }
}

/// Windows has no SIGTERM. Instead, a server stops when someone writes to this pipe, which only its own user can.
#[cfg(windows)]
fn stop_pipe(process: u32) -> String {
    format!(r"\\.\pipe\dml-stop-{process}")
}

/// Asks a server of this user to shut down.
#[cfg(windows)]
pub fn request_stop(process: u32) -> std::io::Result<()> {
    use std::io::Write;
    std::fs::File::options().write(true).open(stop_pipe(process))?.write_all(b"\n")
}

#[cfg(windows)]
fn stop_requested() -> impl Future<Output = ()> {
    use tokio::{io::AsyncReadExt, net::windows::named_pipe::ServerOptions};
    let listen = || ServerOptions::new().access_outbound(false).create(stop_pipe(std::process::id()));
    let mut listening = listen();
    async move {
        while let Ok(mut pipe) = listening {
            // Anyone can connect, so only a byte counts.
            if pipe.connect().await.is_ok() && pipe.read_u8().await.is_ok() {
                return;
            }
            listening = listen();
        }
        std::future::pending().await
    }
}

/// Completes on Ctrl-C.
pub async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        // The handler could not be installed, so there is no signal to wait for.
        std::future::pending::<()>().await;
    }
}

/// Completes when standard input ends. If that is a pipe, the kernel closes it however the parent process exits.
///
/// Nobody may be left to kill a process whose shutdown hangs, so the process exits `grace` later in any case.
pub async fn stdin_closed(grace: std::time::Duration) {
    let (sender, closed) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        // An unreadable input counts as closed.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        drop(sender);
        std::thread::sleep(grace);
        std::process::exit(1);
    });
    let _ = closed.await;
}
