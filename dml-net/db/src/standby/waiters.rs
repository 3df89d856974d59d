//! The long polls of busy workers, and the choice of those to end.

use std::{collections::BTreeMap, time::Duration};

use dml_core::node::Bulletin;
use dml_net_protocol::standby::StandbyRequest;
use tokio::{sync::oneshot, time::Instant};

/// The time that the bulletins have to catch up with a new request.
const BULLETIN_LAG: Duration = Duration::from_millis(200);

/// The pending request of each worker.
#[derive(Default)]
pub(super) struct Waiters(BTreeMap<String, Waiter>);

struct Waiter {
    request: StandbyRequest,
    since: Instant,
    deadline: Instant,
    /// The number of consecutive passes that have found work for it.
    matches: u32,
    quiet: oneshot::Sender<()>,
}

impl Waiter {
    fn is_preempting(&self) -> bool {
        self.request.claim.preemption.is_some()
    }

    fn has_news(&self, now: Instant, bulletin: &Bulletin, is_complete: bool) -> bool {
        // A worker that would suspend a unit waits one pass, so that free slots at other db nodes get the work first.
        let has_work = self.matches > u32::from(self.is_preempting());
        let is_confirmed =
            is_complete && self.request.leases.iter().all(|lease| bulletin.is_running(&lease.slot.job));
        has_work || !is_confirmed && now >= self.deadline.min(self.since + BULLETIN_LAG)
    }
}

impl Waiters {
    /// Replaces a worker's request. The receiver gets a value after a quiet wait, and is closed after any other.
    pub(super) fn add(&mut self, request: StandbyRequest, deadline: Instant) -> oneshot::Receiver<()> {
        let (quiet, outcome) = oneshot::channel();
        let worker = request.claim.worker.clone();
        self.0.insert(worker, Waiter { request, since: Instant::now(), deadline, matches: 0, quiet });
        outcome
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ends the waits that have timed out or have news. A work unit wakes one worker, not all that could run it.
    ///
    /// `is_complete` is set if `bulletin` covers every active db node. Otherwise, all workers must poll.
    pub(super) fn wake(&mut self, now: Instant, mut bulletin: Bulletin, is_complete: bool) {
        self.0.retain(|_, waiter| !waiter.quiet.is_closed());
        for is_preempting in [false, true] {
            for waiter in self.0.values_mut().filter(|waiter| waiter.is_preempting() == is_preempting) {
                waiter.matches =
                    if bulletin.take_unit(&waiter.request.claim) { waiter.matches + 1 } else { 0 };
            }
        }
        self.0.retain(|_, waiter| !waiter.has_news(now, &bulletin, is_complete));
        for (_, waiter) in self.0.extract_if(.., |_, waiter| waiter.deadline <= now) {
            if waiter.matches == 0 && !bulletin.may_reserve(&waiter.request.claim) {
                let _ = waiter.quiet.send(());
            }
        }
    }
}
