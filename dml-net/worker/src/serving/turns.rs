//! The turns in which the parts of tasks use a worker's slots, according to the shares of their deployments.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use dml_core::{ledger::Key, serving::TimeSharing};
use tokio::{sync::oneshot, time::timeout};

/// The interval at which a waiting part checks whether its deployment is still throttled.
const THROTTLE_INTERVAL: Duration = Duration::from_millis(25);

/// A queue for the slots. Cloning it is cheap.
#[derive(Clone)]
pub(super) struct Turns(Arc<Mutex<Queue>>);

struct Queue {
    sharing: TimeSharing,
    /// The origin of the scheduler's clock.
    epoch: Instant,
    free_slots: usize,
    /// The waiting parts in order of arrival, each with its deployment.
    waiting: Vec<(Key, oneshot::Sender<Turn>)>,
}

/// The use of a slot for one time slice. Dropping it passes the slot on.
pub(super) struct Turn {
    turns: Turns,
    deployment: Key,
    slice: Duration,
    started: Instant,
}

impl Turns {
    pub(super) fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(Queue {
            sharing: TimeSharing::default(),
            epoch: Instant::now(),
            free_slots: slots,
            waiting: Vec::new(),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("lock poisoned")
    }

    pub(super) fn set_shares(&self, shares: BTreeMap<Key, f64>) {
        self.lock().sharing.set_shares(shares);
    }

    /// Waits for a turn. The `previous` one ends only after the part has joined the queue. Otherwise its slot would
    /// always go to another part, whatever their shares.
    pub(super) async fn next(&self, deployment: &Key, previous: Option<Turn>) -> Turn {
        let (sender, mut receiver) = oneshot::channel();
        self.lock().waiting.push((deployment.clone(), sender));
        drop(previous);
        loop {
            self.dispatch();
            if let Ok(turn) = timeout(THROTTLE_INTERVAL, &mut receiver).await {
                return turn.expect("the queue drops a sender only if its receiver is gone");
            }
        }
    }

    fn dispatch(&self) {
        loop {
            let mut guard = self.lock();
            let queue = &mut *guard;
            queue.waiting.retain(|(_, sender)| !sender.is_closed());
            let waiting =
                queue.waiting.iter().map(|(deployment, _)| deployment).filter(|_| queue.free_slots > 0);
            let Some((position, slice)) = queue.sharing.next(queue.epoch.elapsed(), waiting) else { return };
            let (deployment, sender) = queue.waiting.remove(position);
            queue.free_slots -= 1;
            // A turn that nobody receives is dropped, which takes the lock.
            drop(guard);
            drop(sender.send(Turn { turns: self.clone(), deployment, slice, started: Instant::now() }));
        }
    }
}

impl Turn {
    /// Returns the rest of the time slice, or `None` if too little is left to start on anything.
    pub(super) fn remaining(&self) -> Option<Duration> {
        self.slice.checked_sub(self.started.elapsed()).filter(|rest| *rest > self.slice / 4)
    }

    pub(super) fn started(&self) -> Instant {
        self.started
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = self.turns.lock();
        let now = queue.epoch.elapsed();
        queue.sharing.settle(now, &self.deployment, self.slice, self.started.elapsed());
        queue.free_slots += 1;
        drop(queue);
        self.turns.dispatch();
    }
}
