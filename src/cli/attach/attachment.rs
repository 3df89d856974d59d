//! A process's use of a data directory, which changes between holding it and being attached.

use std::{
    path::PathBuf,
    sync::{Arc, Once},
    time::Duration,
};

use axum::{Router, extract::Request, routing::get};
use dml_net::{Client, Cluster, Peer, Worker, db::DbError, telemetry::logs::LogBuffer};
use tokio::sync::{Mutex, Notify, watch};

use super::{
    Holder, Profile,
    acquire::{Access, acquire},
    forward::forward,
    remote::Remote,
};
use crate::cli::{console::Console, error::CliError, saved_cluster};

type StartCluster = dyn Fn() -> Result<Cluster, DbError> + Send + Sync;

/// The cluster of a data directory, in whichever process it currently runs.
pub(crate) struct Attachment {
    /// `None` for a cluster in memory, which is not shared.
    data: Option<PathBuf>,
    profile: Profile,
    console: Console,
    logs: Arc<LogBuffer>,
    log_files: Once,
    start: Box<StartCluster>,
    state: Mutex<State>,
    /// Set when this process stops serving.
    pub(super) stopping: watch::Sender<bool>,
}

enum State {
    Detached,
    Holding(Box<Held>),
    Attached(Arc<Remote>),
    Closed,
}

struct Held {
    cluster: Cluster,
    holder: Option<Holder>,
    worker: Peer,
    /// Each of this process's requests in progress has a receiver, unless it only waits.
    requests: watch::Sender<()>,
    /// Dropped before the cluster stops.
    running: watch::Sender<()>,
}

/// The destination of one request.
#[expect(clippy::large_enum_variant, reason = "a request has one, and only briefly")]
pub(super) enum Route {
    Local(Local),
    Remote(Arc<Remote>),
}

pub(super) struct Local {
    pub(super) worker: Peer,
    /// Keeps the directory from being handed over.
    pub(super) permit: watch::Receiver<()>,
    /// Closed before the cluster stops.
    pub(super) running: watch::Receiver<()>,
}

impl Attachment {
    /// Attaches to the holder of `data`, or else calls `start`. Calls it later whenever this process becomes the holder.
    pub(crate) async fn open(
        logs: Arc<LogBuffer>,
        console: &Console,
        data: Option<PathBuf>,
        profile: Profile,
        start: impl Fn() -> Result<Cluster, DbError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, CliError> {
        let attachment = Arc::new(Self {
            data,
            profile,
            console: console.clone(),
            logs,
            log_files: Once::new(),
            start: Box::new(start),
            state: Mutex::new(State::Detached),
            stopping: watch::Sender::new(false),
        });
        let mut state = attachment.state.lock().await;
        *state = attachment.attach_or_start(true).await?;
        drop(state);
        Ok(attachment)
    }

    /// Returns a router that passes each request to the current holder.
    pub(crate) fn router(self: &Arc<Self>) -> Router {
        let attachment = self.clone();
        Router::new().fallback(move |request: Request| forward(attachment.clone(), request))
    }

    pub(crate) fn client(self: &Arc<Self>) -> Client {
        // The client probes its workers before an upload, with a timeout that a takeover may exceed.
        Client::new([Peer::router(self.router().route("/readyz", get("ready")))])
    }

    /// Returns a worker if this process is the holder.
    pub(crate) async fn worker(&self) -> Option<Worker> {
        let State::Holding(held) = &*self.state.lock().await else { return None };
        Some(held.cluster.workers()[0].clone())
    }

    /// Returns the holder's profile if this process is attached.
    pub(crate) async fn holder(&self) -> Option<Profile> {
        let State::Attached(remote) = &*self.state.lock().await else { return None };
        Some(remote.profile.clone())
    }

    /// Takes over as soon as the holder ends, even without a request. Completes if that or a db node fails.
    pub(crate) async fn failed(self: &Arc<Self>) -> CliError {
        loop {
            match self.route().await {
                Ok(Route::Local(_)) => break,
                Ok(Route::Remote(remote)) => {
                    remote.closed().await;
                    self.detach(&remote).await;
                }
                Err(_) if *self.stopping.borrow() => return std::future::pending().await,
                Err(error) => return error,
            }
        }
        let dbs = match &*self.state.lock().await {
            State::Holding(held) => held.cluster.dbs().to_vec(),
            State::Detached | State::Attached(_) | State::Closed => Vec::new(),
        };
        if dbs.is_empty() {
            return std::future::pending().await;
        }
        let (error, ..) = futures_util::future::select_all(dbs.iter().map(|db| Box::pin(db.failed()))).await;
        CliError::failed(error.to_string())
    }

    /// Closes the endpoint, stops the workers and ends long polls. This process's other requests are still answered.
    pub(crate) async fn stop_serving(&self) {
        self.stopping.send_replace(true);
        if let State::Holding(held) = &mut *self.state.lock().await {
            held.unpublish(&self.console).await;
            held.cluster.stop_workers().await;
        }
    }

    /// Stops the cluster if it runs here. Its unfinished work resumes in the next holder.
    pub(crate) async fn close(&self) {
        self.stopping.send_replace(true);
        let mut state = self.state.lock().await;
        if let State::Holding(held) = std::mem::replace(&mut *state, State::Closed) {
            held.release(&self.console).await;
        }
    }

    pub(super) async fn route(self: &Arc<Self>) -> Result<Route, CliError> {
        let mut stopping = self.stopping.subscribe();
        let mut state = self.state.lock().await;
        loop {
            match &*state {
                State::Holding(held) => {
                    let worker = held.worker.clone();
                    let local = Local {
                        worker,
                        permit: held.requests.subscribe(),
                        running: held.running.subscribe(),
                    };
                    return Ok(Route::Local(local));
                }
                State::Attached(remote) => return Ok(Route::Remote(remote.clone())),
                State::Detached => tokio::select! {
                    biased;
                    _ = stopping.wait_for(|is_stopping| *is_stopping) => break,
                    next = self.attach_or_start(false) => *state = next?,
                },
                State::Closed => break,
            }
        }
        Err(CliError::failed("the process is stopping"))
    }

    /// Makes the next request look for the holder again, unless that has happened since `remote` was found.
    pub(super) async fn detach(&self, remote: &Arc<Remote>) {
        let mut state = self.state.lock().await;
        if matches!(&*state, State::Attached(current) if Arc::ptr_eq(current, remote)) {
            *state = State::Detached;
        }
    }

    /// Cancelling this is safe, because it does not wait once it is the holder.
    async fn attach_or_start(self: &Arc<Self>, is_starting: bool) -> Result<State, CliError> {
        let mut holder = None;
        if let Some(data) = &self.data {
            match acquire(data, &self.profile, &self.console, is_starting).await? {
                Access::Attached(remote) => return Ok(State::Attached(Arc::new(remote))),
                Access::Holder(_) if saved_cluster::is_shared(data) => {
                    let message =
                        format!("{} has become part of a cluster: run the command again", data.display());
                    return Err(CliError::failed(message));
                }
                Access::Holder(acquired) => holder = Some(acquired),
            }
        }
        let cluster = (self.start)().map_err(|error| CliError::failed(error.to_string()))?;
        let router = cluster.workers()[0].router();
        if let Some((holder, data)) = holder.as_mut().zip(self.data.as_ref()) {
            self.log_files.call_once(|| super::write_logs(self.logs.clone(), data));
            holder.publish_as(router.clone(), &self.profile);
            if let Some(endpoint) = holder.endpoint.as_ref().filter(|_| self.profile.hands_over()) {
                self.hand_over_on(endpoint.hand_over_request());
            }
        }
        let [requests, running] = [(); 2].map(watch::Sender::new);
        Ok(State::Holding(Box::new(Held {
            cluster,
            holder,
            worker: Peer::router(router),
            requests,
            running,
        })))
    }

    /// Releases the directory after `request`, at the first moment when that interrupts nothing unrepeatable.
    fn hand_over_on(self: &Arc<Self>, request: Arc<Notify>) {
        let attachment = self.clone();
        tokio::spawn(async move {
            request.notified().await;
            loop {
                let mut state = attachment.state.lock().await;
                let State::Holding(held) = &*state else { return };
                if held.requests.is_closed() && !held.has_uploads() {
                    if let State::Holding(held) = std::mem::replace(&mut *state, State::Detached) {
                        held.release(&attachment.console).await;
                    }
                    return;
                }
                drop(state);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
    }
}

impl Held {
    fn has_uploads(&self) -> bool {
        self.holder
            .as_ref()
            .and_then(|holder| holder.endpoint.as_ref())
            .is_some_and(|endpoint| endpoint.has_uploads())
    }

    async fn unpublish(&mut self, console: &Console) {
        if self.has_uploads() && !console.json {
            console.eprint("note: waiting for the upload of another command; press Ctrl-C to abort it");
        }
        if let Some(holder) = &mut self.holder {
            holder.unpublish().await;
        }
    }

    async fn release(mut self, console: &Console) {
        // The endpoint closes first, so that no request sees the cluster while it stops.
        self.unpublish(console).await;
        drop(self.running);
        self.cluster.stop().await;
        if let Some(holder) = self.holder {
            holder.close().await;
        }
    }
}
