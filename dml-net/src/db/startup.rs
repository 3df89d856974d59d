//! The short time in which a db node listens, but has not reached the others yet.
//!
//! It would act as a cluster of one: it would acknowledge writes with a single replica, and not find what was created
//! while it was down. Workers' requests therefore wait until it has joined.

use std::{sync::Weak, time::Duration};

use dml_core::Node;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::runtime::Inbox;

/// The time after which a node serves with the peers that it has. A worker would fail over after 3 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Lets requests wait until the node has joined its cluster, or has given up.
pub(super) struct StartupGate(watch::Receiver<bool>);

impl StartupGate {
    /// Returns the gate of a node that has no peers to wait for.
    pub(super) fn open() -> Self {
        Self(watch::channel(true).1)
    }

    /// Returns a gate that opens once the state machine can route requests to the peers that `first_contact` counts.
    pub(super) fn spawn(
        first_contact: impl Future<Output = usize> + Send + 'static,
        inbox: Weak<Inbox>,
    ) -> Self {
        let (sender, is_open) = watch::channel(false);
        let join = async move {
            let peers = first_contact.await;
            let has_joined = move |node: &Node| {
                node.members().filter(|(_, is_active)| *is_active).count() >= peers && node.has_all_rows()
            };
            while !inbox.upgrade()?.inspect(has_joined).await? {
                sleep(POLL_INTERVAL).await;
            }
            Some(())
        };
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
