//! Lets a worker finish its work before it stops.

use std::time::Duration;

use crate::WorkerState;
use dml_net_protocol::compile_once;

/// The interval at which a draining worker checks for running work units.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[compile_once]
impl WorkerState {
    /// Stops claiming work units and steps, and waits for the running ones.
    pub async fn drain(&self) {
        self.draining.send_replace(true);
        // The step runner holds a receiver until its last attempt has ended.
        self.draining.closed().await;
        while self.slots.resources().busy > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
