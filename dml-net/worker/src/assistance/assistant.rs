//! An invited worker's side: it waits until it is idle, makes an offer, and runs its part of the fit.

use std::{
    collections::BTreeMap,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use dml_compute::{
    WorkError,
    host::{Connection, Peer},
};
use dml_net_protocol::view::UnitOutcome;
use dml_net_transport::memory::MemoryUse;
use tokio::{sync::Notify, time::timeout};

use super::{
    Availability, Hello, Host, HostRole, Invitation, PeerConnection, Purpose, RESPONSE_TIMEOUT, lost,
    recruiter::can_assist,
};
use crate::{WorkerState, inputs::BlockingInputs, interrupt::Interrupt};

/// The interval at which an invited worker checks whether it is idle. Two checks in a row skip the gap between work units.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The time for which an offer stays open. A coordinator considers offers only between its steps.
const OFFER_TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum number of connections from other assistants that wait to be used.
const MAX_WAITING_LINKS: usize = 64;

/// The fit that a worker assists with.
pub(crate) struct Assignment {
    session: u64,
    /// The connections that other assistants have opened, by epoch and name.
    links: Mutex<BTreeMap<(u64, String), PeerConnection>>,
    link_added: Notify,
}

impl Assignment {
    /// Connects to another assistant. The one with the lower name dials.
    pub(crate) async fn connect(
        &self,
        shared: &WorkerState,
        epoch: u64,
        peer: &Peer,
    ) -> Result<Box<dyn Connection>, WorkError> {
        let from = shared.options.name.clone();
        if from < peer.name {
            let dialed = shared.assistance.dial(peer, self.session, Purpose::Link { epoch, from }).await;
            return Ok(Box::new(dialed.map_err(lost)?));
        }
        let accepted = async {
            loop {
                let key = (epoch, peer.name.clone());
                if let Some(link) = self.links.lock().unwrap_or_else(PoisonError::into_inner).remove(&key) {
                    return link;
                }
                self.link_added.notified().await;
            }
        };
        Ok(Box::new(timeout(RESPONSE_TIMEOUT, accepted).await.map_err(|error| lost(error.into()))?))
    }

    fn add_link(&self, key: (u64, String), link: PeerConnection) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.insert(key, link);
        if links.len() > MAX_WAITING_LINKS {
            links.pop_first();
        }
        self.link_added.notify_one();
    }
}

/// Serves a connection that another worker has opened.
pub(super) async fn serve(shared: &Arc<WorkerState>, mut connection: PeerConnection) -> io::Result<()> {
    let Hello { to, session, purpose } = timeout(RESPONSE_TIMEOUT, connection.receive_json()).await??;
    if to != shared.options.name {
        return Err(io::Error::other(format!("it is meant for {to}")));
    }
    match purpose {
        Purpose::Link { epoch, from } => {
            let assignment = shared.assistance.assignment().clone().filter(|it| it.session == session);
            assignment
                .ok_or_else(|| io::Error::other("it is for another fit"))?
                .add_link((epoch, from), connection);
            Ok(())
        }
        Purpose::Invitation(invitation)
            if can_assist(&shared.slots.resources(), &invitation.requirements) =>
        {
            tokio::select! {
                offered = offer(shared, &invitation, &mut connection) => offered?,
                () = shared.stopping() => return Ok(()),
            }
            assist(shared, session, *invitation, connection).await
        }
        Purpose::Invitation(_) => Err(io::Error::other("this worker cannot run its job")),
    }
}

/// Makes an offer once the worker is idle, and completes when it is accepted.
async fn offer(
    shared: &Arc<WorkerState>,
    invitation: &Invitation,
    connection: &mut PeerConnection,
) -> io::Result<()> {
    let is_idle = || shared.slots.is_empty() && !shared.assistance.is_assisting() && shared.takes_work();
    let idle = async {
        let mut checks = 0;
        while checks < 2 {
            tokio::time::sleep(IDLE_CHECK_INTERVAL * checks).await;
            checks = if is_idle() { checks + 1 } else { 0 };
            if checks == 0 {
                tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        () = idle => {}
        // The coordinator sends nothing before the offer, so this is its withdrawal.
        withdrawn = connection.stream.receive() => return withdrawn.and(Err(io::ErrorKind::InvalidData.into())),
    }

    let speed = shared.measure_speed().await;
    let cached_chunks = shared.cached_chunks(invitation.job.work.dataset());
    connection.send_json(&Availability { speed, cached_chunks })?;
    while !timeout(OFFER_TIMEOUT, connection.stream.receive()).await??.is_empty() {
        connection.stream.send(&[])?;
    }
    Ok(())
}

/// Runs this worker's part of a fit, unless it has begun to assist with another since its offer.
async fn assist(
    shared: &Arc<WorkerState>,
    session: u64,
    invitation: Invitation,
    connection: PeerConnection,
) -> io::Result<()> {
    let assignment = Arc::new(Assignment { session, links: Mutex::default(), link_added: Notify::new() });
    let _assigned =
        Assigned::new(shared, assignment.clone()).ok_or_else(|| io::Error::other("this worker is taken"))?;
    let Invitation { job, lease, requirements } = invitation;
    let memory = shared.memory.reservation(MemoryUse::Work);
    // With less than the coordinator has, it keeps more of its rows on disk.
    let wanted = requirements.memory.min(shared.slots.memory() / 2);
    memory.try_grow_to(wanted).map_err(|problem| io::Error::other(problem.detail))?;

    let host =
        Arc::new(Host::new(shared.clone(), job.work.dataset(), memory, HostRole::Assistant(assignment)));
    let interrupt = Arc::<Interrupt>::default();
    let inputs = BlockingInputs::for_job(shared.clone(), &job)
        .with_interrupt(interrupt.clone(), false)
        .with_host(host);
    let span = shared.metrics.spans.start(lease, job.role.clone());
    shared.metrics.assisted.inc();
    tracing::info!(role = job.role, "assisting another worker with a fit");
    let worker = shared.clone();
    let run = move || {
        let assist =
            || catch_unwind(AssertUnwindSafe(|| worker.engine.assist(&job, &inputs, Box::new(connection))));
        worker.pools.run(worker.slots.threads(), assist).ok()?.ok()
    };
    let ended = tokio::select! {
        ended = tokio::task::spawn_blocking(run) => ended.ok().flatten(),
        () = shared.stopping() => None,
    };
    interrupt.cancel();
    shared
        .metrics
        .spans
        .finish(span, if ended.is_some() { UnitOutcome::Succeeded } else { UnitOutcome::Interrupted });
    ended.map_or(Ok(()), |error| Err(io::Error::other(error)))
}

/// Marks the worker as an assistant until it is dropped.
struct Assigned<'a>(&'a WorkerState);

impl<'a> Assigned<'a> {
    fn new(shared: &'a WorkerState, assignment: Arc<Assignment>) -> Option<Self> {
        let mut current = shared.assistance.assignment();
        if current.is_some() {
            return None;
        }
        *current = Some(assignment);
        Some(Self(shared))
    }
}

impl Drop for Assigned<'_> {
    fn drop(&mut self) {
        *self.0.assistance.assignment() = None;
    }
}
