//! Delegation of a request's chunks to other workers. The worker that has the request remains its only contact.
//!
//! A task is a pure function of content-addressed inputs. One that fails elsewhere runs here, so errors do not depend on the cluster either.

mod schedule;

use std::{io, ops::Range, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, HttpBody, to_bytes},
    http::{Request, StatusCode},
};
use dml_core::Requirements;
use dml_net_protocol::{compile_once, routes::ASSISTANCE};
use dml_net_transport::{
    memory::{MemoryUse, Reservation},
    peer::Peer,
    telemetry::trace::propagate_async,
};
use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::{sync::mpsc, time::timeout};

use super::recruiter::can_assist;
use crate::WorkerState;

/// Only workers of the same release are sure to give the same bytes.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The maximum number of other workers for one request, whose results all pass through this one.
const MAX_DELEGATES: usize = 31;

/// The longest wait for the list of workers.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// The work on one chunk.
#[doc(hidden)]
pub struct ChunkTask {
    /// The name and the body of the request for another worker.
    pub kind: &'static str,
    pub request: Vec<u8>,
    /// The same work on this worker.
    pub local: BoxFuture<'static, io::Result<Bytes>>,
}

/// The other workers that may take the tasks of a request.
#[doc(hidden)]
pub struct Delegates {
    worker: Arc<WorkerState>,
    peers: Vec<Peer>,
}

/// One of the [`Delegates`].
#[doc(hidden)]
#[derive(Clone)]
pub struct Delegate {
    worker: Arc<WorkerState>,
    peer: Peer,
}

#[compile_once]
impl WorkerState {
    /// Returns the workers with which to share this many tasks, or `None` if there are none.
    pub async fn delegates(self: Arc<Self>, tasks: usize) -> Option<Delegates> {
        let dialer = self.assistance.dialer.clone().filter(|_| tasks > 1)?;
        let mut workers = timeout(LIST_TIMEOUT, self.active_workers()).await.ok()?.ok()?;
        workers.retain(|worker| {
            let is_able = |resources| can_assist(resources, &Requirements::default());
            worker.id != self.options.name && worker.resources.as_ref().is_some_and(is_able)
        });
        workers
            .sort_by_key(|worker| worker.resources.as_ref().map(|it| (it.busy, std::cmp::Reverse(it.speed))));
        let addresses = workers.into_iter().filter_map(|worker| worker.address?.parse().ok());
        let peers = Vec::from_iter(addresses.take(MAX_DELEGATES).map(|address| dialer.peer(address)));
        (!peers.is_empty()).then_some(Delegates { worker: self, peers })
    }

    /// Returns true if this worker has a free slot for a task from a worker of `release`.
    pub fn accepts_chunk_task(&self, release: &str) -> bool {
        let resources = self.slots.resources();
        let is_free = resources.busy < resources.slots && !self.assistance.is_assisting();
        release == RELEASE && is_free && self.takes_work()
    }
}

impl Delegates {
    /// Returns the workers, for a caller that schedules its own tasks.
    pub fn each(&self) -> Vec<Delegate> {
        self.peers.iter().map(|peer| Delegate { worker: self.worker.clone(), peer: peer.clone() }).collect()
    }

    /// Streams the results of the tasks in order. Dropping the stream abandons the rest.
    pub fn run(
        self,
        indices: Range<usize>,
        task: Box<dyn Fn(usize) -> ChunkTask + Send>,
    ) -> BoxStream<'static, io::Result<Bytes>> {
        let others = self.each();
        let delegates = others.len();
        let start = move |delegate: Option<usize>, index| {
            let task = task(index);
            match delegate {
                Some(delegate) => others[delegate].clone().call(task.kind, task.request).boxed(),
                None => run_here(self.worker.clone(), task).boxed(),
            }
        };
        let (sender, mut receiver) = mpsc::channel(1);
        // In a task of its own, the schedule advances while the consumer is busy.
        tokio::spawn(propagate_async(schedule::run(indices.clone(), delegates, Box::new(start), sender)));
        // If that task ends early, the stream must not look complete.
        let missing = stream::once(async { Err(io::Error::other("the work on a chunk was interrupted")) });
        stream::poll_fn(move |context| receiver.poll_recv(context)).chain(missing).take(indices.len()).boxed()
    }
}

async fn run_here(worker: Arc<WorkerState>, task: ChunkTask) -> io::Result<Bytes> {
    let bytes = task.local.await?;
    let memory = worker.memory.reservation(MemoryUse::Request);
    memory.set(bytes.len() as u64);
    Ok(Bytes::from_owner(ReservedBytes { bytes, _memory: memory }))
}

impl Delegate {
    /// Runs a task on this worker, and returns its result.
    pub async fn call(self, kind: &'static str, request: Vec<u8>) -> io::Result<Bytes> {
        let memory = self.worker.memory.reservation(MemoryUse::Request);
        memory.try_grow_to(request.len() as u64).map_err(io::Error::other)?;
        let head = Request::post(format!("{ASSISTANCE}/{RELEASE}/{kind}"));
        let request = head.body(Body::from(request)).map_err(io::Error::other)?;
        let response = self.peer.call(request).await.map_err(io::Error::other)?;
        if response.status() != StatusCode::OK {
            return Err(io::Error::other(format!("it responded with {}", response.status())));
        }
        let length = response.body().size_hint().exact().ok_or(io::ErrorKind::InvalidData)?;
        memory.try_grow_to(length).map_err(io::Error::other)?;
        let bytes = to_bytes(response.into_body(), usize::MAX).await.map_err(io::Error::other)?;
        self.worker.metrics.delegated.inc();
        Ok(Bytes::from_owner(ReservedBytes { bytes, _memory: memory }))
    }
}

/// A result, which counts against the memory budget until it has been consumed.
struct ReservedBytes {
    bytes: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
