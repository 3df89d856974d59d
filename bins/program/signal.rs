//! Waits for termination signals.

/// Returns a future that completes on Ctrl-C or SIGTERM.
///
/// The call itself installs the handlers. A server must make it before announcing its address, because until then a
/// signal kills the process.
#[cfg(unix)]
pub fn shutdown() -> impl Future<Output = ()> {
    use tokio::signal::unix::{SignalKind, signal};
    let [interrupted, terminated] = [SignalKind::interrupt(), SignalKind::terminate()].map(|kind| {
        let handler = signal(kind);
        async move {
            match handler {
                Ok(mut handler) => handler.recv().await,
                Err(_) => std::future::pending().await,
            }
        }
    });
    async move {
        tokio::select! {
            _ = interrupted => {}
            _ = terminated => {}
        }
    }
}

/// Completes on Ctrl-C.
#[cfg(not(unix))]
pub async fn shutdown() {
    interrupted().await;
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
