//! Lets a worker finish its work before it stops.

use std::time::Duration;

use super::Worker;

/// The interval at which a draining worker checks for running work units.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Worker {
    /// Stops claiming work units and steps, and waits for the running ones to finish. Call [`Worker::stop`] afterwards,
    /// or when you can wait no longer.
    ///
    /// The worker stays ready, and goes on serving requests and deployments. Steps that only wait are released at once.
    pub async fn drain(&self) {
        self.shared.draining.send_replace(true);
        // The step runner holds a receiver until its last attempt has ended.
        self.shared.draining.closed().await;
        while self.shared.slots.resources().busy > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
