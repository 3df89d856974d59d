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
