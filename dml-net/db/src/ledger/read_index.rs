//! Lets concurrent reads share one round of heartbeats (Ongaro 2014, "Consensus: Bridging Theory and Practice", 6.4).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Mutex, time::timeout};

/// The time after which a round fails, so that it cannot hold up later ones.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// The rounds with which a leader confirms that its state is current.
#[derive(Default)]
pub(super) struct ReadIndex {
    started: AtomicU64,
    /// The number and the outcome of the last finished round. It is locked during a round.
    finished: Arc<Mutex<(u64, bool)>>,
}

impl ReadIndex {
    /// Returns the outcome of `round`, or of another that starts after this call. An earlier one could miss a write.
    pub(super) async fn share(&self, round: impl Future<Output = bool> + Send + 'static) -> bool {
        let earlier = self.started.load(Ordering::SeqCst);
        let mut finished = self.finished.clone().lock_owned().await;
        if finished.0 > earlier {
            return finished.1;
        }
        let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        // The round outlives this caller, which has waited longest and is the next to time out.
        let task = tokio::spawn(async move {
            *finished = (number, timeout(ROUND_TIMEOUT, round).await.unwrap_or(false));
            finished.1
        });
        crate::unwrap_join(task.await).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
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

        let impatient = timeout(ROUND_TIMEOUT + Duration::from_millis(500), read(true));
        let (hung, impatient, last) =
            tokio::join!(biased; index.share(std::future::pending()), impatient, read(false));
        assert_eq!((hung, impatient.ok(), last), (false, None, true), "a round outlives its caller");
    }
}
