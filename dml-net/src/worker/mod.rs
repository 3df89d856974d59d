//! A worker claims work units from the db nodes, computes them and reports the results. It has no durable state and
//! does not know about other workers. [`Worker::router`] adds the REST API and the web console.

mod activity;
mod claim;
mod compute;
mod create;
mod drain;
mod executor;
mod inputs;
mod interrupt;
pub(crate) mod metrics;
mod report;
mod resources;
mod rounds;
mod slots;

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::Router;
use dml_compute::Engine;
use dml_core::node::Request;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use self::{metrics::WorkerMetrics, slots::SlotTable};
use crate::{
    link::{InputCache, Link},
    protocol::random::random_name,
    serving::{self, Serving, ServingResources},
    telemetry::logs::LogBuffer,
    workflows::{Connector, StepRunner},
};

pub(crate) use inputs::{BlockingInputs, ChunkOwner};
pub use resources::Resources;

/// A worker's settings.
#[derive(Debug, Clone)]
pub struct Options {
    /// Name of the worker, which must be unique in the cluster.
    pub name: String,
    /// Maximum number of work units computed concurrently. With 0, the worker only serves the API. At most one
    /// slot per 64 MiB of the memory limit is used.
    pub slots: usize,
    /// Address at which db nodes can check the worker's health. Without one, the work units of a failed
    /// worker are reassigned only when their leases expire.
    pub address: Option<SocketAddr>,
    /// Capacity of the blob cache, in bytes. At most 1/16 of the memory limit is used.
    pub cache_bytes: usize,
    /// If true, the worker serves only clients that authenticate over TLS.
    pub guarded: bool,
    /// Buffer of this process's recent log lines, if one is kept.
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

/// A handle to a worker. Cloning it is cheap.
#[derive(Clone)]
pub struct Worker {
    pub(crate) shared: Arc<WorkerState>,
    /// Built when they are first needed. They hold a reference to `shared`, so storing them there would create a
    /// reference cycle.
    pub(crate) routers: Arc<OnceLock<Routers>>,
}

pub(crate) struct Routers {
    /// The REST API and the console, behind authentication.
    pub(crate) public: Router,
    /// The REST API alone, for the steps of workflows.
    pub(crate) api: Router,
}

/// State shared by the REST API and the running work units.
pub(crate) struct WorkerState {
    pub(crate) options: Options,
    pub(crate) link: Link,
    pub(crate) engine: Arc<Engine>,
    pub(crate) cache: Arc<InputCache>,
    pub(crate) slots: Arc<SlotTable>,
    pub(crate) metrics: WorkerMetrics,
    pub(crate) serving: Arc<Serving>,
    pub(crate) steps: StepRunner,
    /// Set once the worker takes no new work units or steps.
    draining: watch::Sender<bool>,
    stop: watch::Sender<bool>,
}

impl WorkerState {
    /// Completes when the worker is asked to stop. Long polls use it to return early.
    pub(crate) async fn stopping(&self) {
        let mut stop = self.stop.subscribe();
        stop.wait_for(|stop| *stop).await.expect("the worker owns the sender");
    }

    /// Returns true if the worker has been asked to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }
}

impl Worker {
    /// Creates a worker that reaches the db nodes through `link` and supports the algorithms of `engine`.
    pub fn new(link: Link, engine: impl Into<Arc<Engine>>, options: Options) -> Self {
        Self::with_resources(link, engine, options, Resources::default())
    }

    /// Like [`Worker::new`], with labels and a memory limit.
    pub fn with_resources(
        link: Link,
        engine: impl Into<Arc<Engine>>,
        options: Options,
        resources: Resources,
    ) -> Self {
        let engine = engine.into();
        if let Some(logs) = &options.logs {
            logs.add_node(&options.name);
        }
        if let Some(storage) = &resources.storage {
            link.set_storage(storage.clone());
        }
        let onnx = resources.onnx.clone();
        let workflows = resources.workflows.clone();
        let (cache_bytes, idle) = resources.divide(options.slots, options.cache_bytes);
        let cache = Arc::new(InputCache::new(cache_bytes));
        let for_serving = ServingResources { slots: idle.slots as usize, memory: idle.memory / 2, onnx };
        let serving = Arc::new(Serving::new(
            options.name.clone(),
            link.clone(),
            engine.clone(),
            cache.clone(),
            for_serving,
        ));
        let steps = StepRunner::new(options.name.clone(), link.clone(), workflows, idle.clone());
        let slots = Arc::new(SlotTable::new(idle, engine.clone()));
        let draining = watch::Sender::new(false);
        let stop = watch::Sender::new(false);
        let metrics = WorkerMetrics::default();
        let shared =
            WorkerState { options, link, engine, cache, slots, metrics, serving, steps, draining, stop };
        Self { shared: Arc::new(shared), routers: Arc::default() }
    }

    /// Implements [`Worker::run`]. Steps reach the API through `connect`.
    ///
    /// The future is boxed so that it is compiled here, and not again in every crate that awaits it.
    pub(crate) fn run_with(&self, connect: Connector) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let serving = serving::run(self.shared.serving.clone(), self.shared.stop.subscribe());
            let steps = self.shared.steps.run(connect, self.shared.draining.subscribe());
            tokio::join!(executor::run(self.shared.clone()), serving, steps);
        })
    }

    /// Stops [`Worker::run`]. Running work units and steps have until `timeout` to finish, and are stopped and released otherwise.
    ///
    /// From then on the worker reports that it is not ready and long polls return immediately. Other requests
    /// are served as before.
    pub async fn stop(&self, timeout: Duration) {
        self.shared.draining.send_replace(true);
        self.shared.stop.send_replace(true);
        // The executor and the step runner hold receivers until their last work has finished.
        let idle = async { tokio::join!(self.shared.stop.closed(), self.shared.draining.closed()) };
        let _ = tokio::time::timeout(timeout, idle).await;
        self.shared.slots.cancel(&self.shared.slots.leases());
        self.shared.steps.abandon().await;
        let leave = Request::Leave { worker: self.shared.options.name.clone(), dead: false };
        if let Err(error) = self.shared.link.ask(&leave).await {
            tracing::debug!(%error, "failed to announce shutdown to a db node; leases will expire");
        }
    }
}
