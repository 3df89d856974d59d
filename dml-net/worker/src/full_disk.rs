//! Decides what happens to a work unit whose rows the disk cache could not take.
//!
//! The worker releases the unit and stops offering its disk for a while, so that another worker gets it. If there is no
//! such worker, the job fails after a few attempts, because the user would otherwise wait without knowing why.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dml_core::{Digest, Requirements};
use dml_net_protocol::view::NodeView;
use tokio::time::Instant;

use crate::{WorkerState, pause::is_paused};

/// The number of attempts at a job that no other worker can take.
const MAX_ATTEMPTS: u32 = 3;

/// The time for which the disk is not offered, if this worker must try again and if another can take over. The latter is
/// long so that, if all disks are full, the last worker to find that out has no alternative left.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const HANDOVER_PAUSE: Duration = Duration::from_secs(900);

/// The maximum number of jobs whose attempts are remembered.
const MAX_JOBS: usize = 1024;

/// A worker's failures to write the rows of a fit.
#[derive(Default)]
pub(super) struct SpillFailures(Mutex<FailureState>);

#[derive(Default)]
struct FailureState {
    paused_until: Option<Instant>,
    /// The failed attempts by job.
    attempts: BTreeMap<Digest, u32>,
}

impl SpillFailures {
    /// Returns true while the worker must not offer its disk.
    pub(super) fn is_paused(&self) -> bool {
        self.lock().paused_until.is_some_and(|until| Instant::now() < until)
    }

    /// Records a failure. Returns true if it was the job's last attempt.
    fn record(&self, job: Digest, has_alternative: bool) -> bool {
        let mut state = self.lock();
        let pause = if has_alternative { HANDOVER_PAUSE } else { RETRY_PAUSE };
        state.paused_until = Some(Instant::now() + pause);
        if has_alternative {
            return false;
        }
        let attempts = state.attempts.remove(&job).unwrap_or(0) + 1;
        if attempts >= MAX_ATTEMPTS {
            return true;
        }
        if state.attempts.len() >= MAX_JOBS {
            state.attempts.pop_first();
        }
        state.attempts.insert(job, attempts);
        false
    }

    fn lock(&self) -> MutexGuard<'_, FailureState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records that a unit of `job` could not write its rows, for the reason `why`. Returns the job's error if it must fail.
pub(super) async fn give_up(
    shared: &WorkerState,
    job: Digest,
    class: &Requirements,
    why: &str,
) -> Option<String> {
    // A failure is permanent, so it needs proof that no other worker can take the job.
    let workers = shared.active_workers().await.ok()?;
    give_up_among(shared, &workers, job, class, why)
}

fn give_up_among(
    shared: &WorkerState,
    workers: &[NodeView],
    job: Digest,
    class: &Requirements,
    why: &str,
) -> Option<String> {
    let name = &shared.options.name;
    let others = workers.iter().filter(|worker| worker.id != *name);
    let mut resources = others.filter_map(|worker| worker.resources.as_ref());
    let has_alternative =
        resources.any(|other| !is_paused(other) && other.disk.is_some() && other.can_hold(class));
    let is_last = shared.slots.spill_failures.record(job, has_alternative);
    is_last.then(|| format!("on {name}, {why}; then remove this training or study and submit it again"))
}

#[cfg(test)]
mod tests {
    use dml_compute::{Engine, Registry, host::FitHost};
    use dml_net_client::link::Link;
    use dml_net_transport::{memory::MemoryUse, peer::Peer};
    use tokio::time::sleep;

    use super::*;
    use crate::{
        Options, Resources,
        assistance::{Host, HostRole},
    };

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_fails_the_job_of_the_only_worker_with_advice() {
        let shared = WorkerState::new(
            Link::new([Peer::router(axum::Router::new())]),
            Engine::new(Registry::default()).into(),
            Options { name: "w1".into(), ..Options::default() },
            Resources { disk_cache: Some(1 << 20), ..Resources::default() },
        );
        let job = Digest::of(b"job");
        let host =
            Host::new(shared.clone(), job, shared.memory.reservation(MemoryUse::Work), HostRole::Alone);
        let store = host.spill_store().unwrap();
        assert!(store.write(&[1; 100]).is_ok() && !host.has_failed_to_spill());
        let rows = vec![1; 2 << 20];
        let why = store.write(&rows).err().unwrap().to_string();
        assert!(host.has_failed_to_spill());

        let attempt = || give_up_among(&shared, &[], job, &Requirements::default(), &why);
        for _ in 1..MAX_ATTEMPTS {
            assert_eq!(attempt(), None);
            assert_eq!(shared.slots.resources().disk, None, "another worker should get the unit");
            sleep(RETRY_PAUSE).await;
            assert_eq!(shared.slots.resources().disk, Some(1 << 20));
        }
        let message = attempt().unwrap();
        assert!(message.starts_with("on w1, ") && message.contains("raise --disk-cache"), "{message}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_never_fails_a_job_that_another_worker_can_take() {
        let failures = SpillFailures::default();
        for _ in 0..2 * MAX_ATTEMPTS {
            assert!(!failures.record(Digest::of(b"job"), true));
        }
        sleep(2 * RETRY_PAUSE).await;
        assert!(failures.is_paused());
        sleep(HANDOVER_PAUSE).await;
        assert!(!failures.is_paused());
    }
}
