//! A coordinator's invitations, and its measurements of the network.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use dml_compute::{
    WorkError,
    host::{Connection, Offer, Peer},
};
use dml_core::{Requirements, WorkerResources};
use dml_net_protocol::random::random;
use tokio::{runtime::Handle, sync::watch};

use super::{Availability, Invitation, PeerConnection, Purpose, RESPONSE_TIMEOUT};
use crate::WorkerState;

/// The maximum number of workers that are invited at a time. Every member of a group exchanges messages with every other.
const MAX_INVITED: usize = 31;

/// The size of the message that measures the bandwidth, and the number of attempts of which the fastest counts.
const PROBE_BYTES: usize = 48 << 10;
const PROBE_ATTEMPTS: usize = 3;

/// The invitations to one fit. Dropping it withdraws those that are open.
pub(crate) struct Recruiter {
    state: Arc<Recruitment>,
    runtime: Handle,
    withdrawn: watch::Sender<()>,
}

struct Recruitment {
    shared: Arc<WorkerState>,
    session: u64,
    invitation: Invitation,
    /// The workers to which an invitation or a connection is open.
    invited: Mutex<BTreeSet<String>>,
    /// The number of tasks that may still add an offer.
    pending: AtomicUsize,
    offers: Mutex<Vec<Offer>>,
    has_unreachable: AtomicBool,
    /// Held while the network is measured, because measurements would slow each other down.
    network: tokio::sync::Mutex<()>,
}

impl Recruiter {
    /// Returns `None` if the worker cannot reach others.
    pub(crate) fn new(shared: &Arc<WorkerState>, invitation: impl FnOnce() -> Invitation) -> Option<Self> {
        shared.assistance.dialer.as_ref()?;
        let state = Arc::new(Recruitment {
            shared: shared.clone(),
            session: random(),
            invitation: invitation(),
            invited: Mutex::default(),
            pending: AtomicUsize::new(0),
            offers: Mutex::default(),
            has_unreachable: AtomicBool::new(false),
            network: Default::default(),
        });
        Some(Self { state, runtime: Handle::current(), withdrawn: watch::Sender::new(()) })
    }

    /// See [`FitHost::invite`](dml_compute::host::FitHost::invite).
    pub(crate) fn invite(&self) {
        let state = self.state.clone();
        let mut withdrawn = self.withdrawn.subscribe();
        state.pending.fetch_add(1, Ordering::SeqCst);
        self.runtime.spawn(async move {
            tokio::select! {
                () = state.invite_all() => {}
                _ = withdrawn.changed() => {}
            }
        });
    }

    pub(crate) fn awaits_offers(&self) -> bool {
        self.state.pending.load(Ordering::SeqCst) > 0 || !lock(&self.state.offers).is_empty()
    }

    pub(crate) fn take_offers(&self) -> Vec<Offer> {
        std::mem::take(&mut lock(&self.state.offers))
    }

    /// Returns true if an active worker could not be reached.
    pub(crate) fn has_unreachable(&self) -> bool {
        self.state.has_unreachable.load(Ordering::Relaxed)
    }

    /// Returns true if any worker has made an offer, and has not been dismissed.
    pub(crate) fn has_assistants(&self) -> bool {
        lock(&self.state.invited).len() > self.state.pending.load(Ordering::SeqCst)
    }
}

impl Recruitment {
    async fn invite_all(self: &Arc<Self>) {
        let peers = self.uninvited_peers().await;
        self.pending.fetch_add(peers.len(), Ordering::SeqCst);
        self.pending.fetch_sub(1, Ordering::SeqCst);
        let invite = async |(peer, mark): (Peer, InvitedMark)| {
            match self.invite(&peer, mark).await {
                Ok(offer) => lock(&self.offers).push(offer),
                Err(error) => {
                    tracing::debug!(%error, worker = peer.name, "a worker cannot assist with a fit")
                }
            }
            self.pending.fetch_sub(1, Ordering::SeqCst);
        };
        futures_util::future::join_all(peers.into_iter().map(invite)).await;
    }

    /// Returns the workers that could run the job, apart from its memory, and marks them as invited.
    async fn uninvited_peers(self: &Arc<Self>) -> Vec<(Peer, InvitedMark)> {
        let mut workers = self.shared.active_workers().await.unwrap_or_default();
        workers.retain(|worker| {
            let is_able = |resources| can_assist(resources, &self.invitation.requirements);
            worker.id != self.shared.options.name && worker.resources.as_ref().is_some_and(is_able)
        });
        workers
            .sort_by_key(|worker| worker.resources.as_ref().map(|it| (it.busy, std::cmp::Reverse(it.speed))));
        let mut invited = lock(&self.invited);
        let mut peers = Vec::new();
        for worker in workers {
            let address = worker.address.and_then(|address| address.parse().ok());
            if let Some(address) = address.filter(|_| invited.len() < MAX_INVITED)
                && invited.insert(worker.id.clone())
            {
                let mark = InvitedMark { state: Arc::downgrade(self), name: worker.id.clone() };
                peers.push((Peer { name: worker.id, address }, mark));
            }
        }
        peers
    }

    /// Completes when the worker is idle.
    async fn invite(&self, peer: &Peer, mark: InvitedMark) -> io::Result<Offer> {
        let purpose = Purpose::Invitation(Box::new(self.invitation.clone()));
        let dialed = self.shared.assistance.dial(peer, self.session, purpose).await;
        let mut connection = dialed.inspect_err(|_| self.has_unreachable.store(true, Ordering::Relaxed))?;
        let Availability { speed, cached_chunks } = connection.receive_json().await?;

        let _turn = self.network.lock().await;
        let round_trip = fastest_echo(&mut connection, 1).await?;
        let transfer = fastest_echo(&mut connection, PROBE_BYTES).await?.saturating_sub(round_trip);
        let bandwidth = PROBE_BYTES as f64 / transfer.max(Duration::from_micros(1)).as_secs_f64();
        let connection = Box::new(AssistantConnection { connection, _mark: mark });
        Ok(Offer { peer: peer.clone(), speed, round_trip, bandwidth, cached_chunks, connection })
    }
}

/// Returns true if a worker has the labels for a job.
pub(super) fn can_assist(worker: &WorkerResources, job: &Requirements) -> bool {
    job.labels.is_subset(&worker.labels) && worker.slots > 0
}

/// Returns the shortest time in which the other side acknowledges `bytes`.
async fn fastest_echo(connection: &mut PeerConnection, bytes: usize) -> io::Result<Duration> {
    let mut fastest = Duration::MAX;
    for _ in 0..PROBE_ATTEMPTS {
        let started = Instant::now();
        connection.stream.send(&vec![0; bytes])?;
        tokio::time::timeout(RESPONSE_TIMEOUT, connection.stream.receive()).await??;
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest)
}

/// Keeps a worker from being invited again until it is dropped.
struct InvitedMark {
    state: std::sync::Weak<Recruitment>,
    name: String,
}

impl Drop for InvitedMark {
    fn drop(&mut self) {
        if let Some(state) = self.state.upgrade() {
            lock(&state.invited).remove(&self.name);
        }
    }
}

struct AssistantConnection {
    connection: PeerConnection,
    _mark: InvitedMark,
}

impl Connection for AssistantConnection {
    fn send(&mut self, message: &[u8]) -> Result<(), WorkError> {
        self.connection.send(message)
    }

    fn receive(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, WorkError> {
        self.connection.receive(timeout)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
