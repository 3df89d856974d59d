//! Waits for termination signals.

/// Completes on Ctrl-C or, on Unix, SIGTERM.
pub async fn shutdown() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let Ok(mut terminated) = signal(SignalKind::terminate()) else { return interrupted().await };
        tokio::select! {
            () = interrupted() => {}
            _ = terminated.recv() => {}
        }
    }
    #[cfg(not(unix))]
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
