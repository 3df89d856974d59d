//! The short time in which a db node listens, but has not reached the others yet.
//!
//! It would act as a cluster of one: it would acknowledge writes with a single replica, and not find what was created
//! while it was down. Workers' requests therefore wait until it has joined.

use std::time::Duration;

use tokio::{sync::watch, time::timeout};

/// The time after which a node serves with the peers that it has. A worker would fail over after 3 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Lets requests wait until the node has joined its cluster, or has given up.
pub(super) struct StartupGate(watch::Receiver<bool>);

impl StartupGate {
    /// Returns the gate of a node that has no peers to wait for.
    pub(super) fn open() -> Self {
        Self(watch::channel(true).1)
    }

    /// Returns a gate that opens when `join` completes.
    pub(super) fn spawn(join: impl Future<Output = ()> + Send + 'static) -> Self {
        let (sender, is_open) = watch::channel(false);
        tokio::spawn(async move {
            if timeout(JOIN_TIMEOUT, join).await.is_err() {
                tracing::info!("serving requests before all db nodes have responded");
            }
            sender.send_replace(true);
        });
        Self(is_open)
    }

    pub(super) async fn wait(&self) {
        // An error means that the runtime is shutting down.
        let _ = self.0.clone().wait_for(|is_open| *is_open).await;
    }
}
