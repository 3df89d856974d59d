//! Lets concurrent reads share one round of heartbeats (Ongaro 2014, "Consensus: Bridging Theory and Practice", 6.4).

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// The rounds with which a leader confirms that its state is current.
#[derive(Default)]
pub(super) struct ReadIndex {
    started: AtomicU64,
    /// The number and the outcome of the last finished round. It is locked during a round.
    finished: Mutex<(u64, bool)>,
}

impl ReadIndex {
    /// Returns the outcome of `round`, or of another that starts after this call. An earlier one could miss a write.
    pub(super) async fn share(&self, round: impl Future<Output = bool>) -> bool {
        let earlier = self.started.load(Ordering::SeqCst);
        let mut finished = self.finished.lock().await;
        if finished.0 <= earlier {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            *finished = (number, round.await);
        }
        finished.1
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::{FutureExt, future::join_all};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_share_only_a_round_that_starts_after_them() {
        let index = ReadIndex::default();
        let read = |is_leader| {
            index.share(async move {
                sleep(Duration::from_secs(1)).await;
                is_leader
            })
        };
        let start = Instant::now();
        assert_eq!(join_all([true, false, true, true].map(read)).await, [true, false, false, false]);
        assert_eq!(start.elapsed().as_secs(), 2);
        assert!(read(false).now_or_never().is_none());
        assert!(read(true).await, "a cancelled round has no outcome");
    }
}
