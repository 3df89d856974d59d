//! A worker claims work units from the db nodes, computes them and reports the results. It has no durable state and
//! does not know about other workers. [`Worker::router`] adds the REST API and the web console.

mod executor;
mod inputs;
pub(crate) mod metrics;
mod rounds;

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::Router;
use dml_compute::Engine;
use dml_core::node::Request;
use tokio::sync::watch;

use self::metrics::WorkerMetrics;
use crate::{link::Link, protocol::random::random_name, telemetry::logs::LogBuffer};

pub(crate) use inputs::{BlockingInputs, InputCache};

/// A worker's settings.
#[derive(Debug, Clone)]
pub struct Options {
    /// What it is called; other workers must be called otherwise.
    pub name: String,
    /// How many pieces of work it computes at a time; with 0 it serves users alone.
    pub slots: usize,
    /// Where db nodes can ask whether it is alive; without it, its work is free again only when its leases run out.
    pub address: Option<SocketAddr>,
    /// How many bytes of blobs it keeps at hand.
    pub cache_bytes: usize,
    /// Whether it answers those users alone who show who they are, over TLS.
    pub guarded: bool,
    /// Where the last lines of this process's log are, if they are kept.
    pub logs: Option<Arc<LogBuffer>>,
}

impl Default for Options {
    fn default() -> Self {
        let slots = std::thread::available_parallelism().map_or(1, Into::into);
        Self {
            name: format!("worker-{}", random_name()),
            slots,
            address: None,
            cache_bytes: 64 << 20,
            guarded: false,
            logs: None,
        }
    }
}

/// A worker, cheap to clone.
#[derive(Clone)]
pub struct Worker {
    pub(crate) shared: Arc<WorkerState>,
    /// Built by the first call to [`Worker::router`]. It holds a reference to `shared`, so storing it there would
    /// create a reference cycle.
    pub(crate) router: Arc<OnceLock<Router>>,
}

/// What the REST API and the pieces of work under way have in common.
pub(crate) struct WorkerState {
    pub(crate) options: Options,
    pub(crate) link: Link,
    pub(crate) engine: Arc<Engine>,
    pub(crate) cache: InputCache,
    pub(crate) metrics: WorkerMetrics,
    stop: watch::Sender<bool>,
}

impl WorkerState {
    /// Ready when the worker is asked to stop: no request waits any longer on purpose.
    pub(crate) async fn stopping(&self) {
        let mut stop = self.stop.subscribe();
        stop.wait_for(|stop| *stop).await.expect("this worker holds the sender");
    }

    /// Whether the worker was asked to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }
}

impl Worker {
    /// A worker of these db nodes that can train what the engine can.
    pub fn new(link: Link, engine: impl Into<Arc<Engine>>, options: Options) -> Self {
        let cache = InputCache::new(options.cache_bytes);
        let stop = watch::Sender::new(false);
        let metrics = WorkerMetrics::default();
        let shared = WorkerState { options, link, engine: engine.into(), cache, metrics, stop };
        Self { shared: Arc::new(shared), router: Arc::default() }
    }

    /// Takes pieces of work and computes them until [`Worker::stop`] is called. A worker that is not run serves users
    /// all the same.
    pub async fn run(&self) {
        executor::run(self.shared.clone()).await;
    }

    /// Ends [`Worker::run`]: pieces under way are finished if they can be within `patience`, else handed back. From now
    /// on the worker is not ready, and answers at once who waits for something to happen; else it serves as before.
    pub async fn stop(&self, patience: Duration) {
        self.shared.stop.send_replace(true);
        let idle = self.shared.stop.closed();
        let _ = tokio::time::timeout(patience, idle).await;
        let leave = Request::Leave { worker: self.shared.options.name.clone(), dead: false };
        if let Err(error) = self.shared.link.ask(&leave).await {
            tracing::debug!(%error, "no db node heard the goodbye: the leases will run out");
        }
    }
}
