//! A worker claims work units from the db nodes, computes them and reports the results. It has no durable state.
//! [`Worker::router`] adds the REST API and the web console.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::Router;
use dml_compute::Engine;
use dml_net_client::link::Link;
use dml_net_protocol::compile_once;
use dml_net_transport::server::RefusalObserver;
use dml_net_worker::WorkerState;

use crate::api::{Routers, audit::unrouted_refusal};

#[doc(hidden)]
pub use dml_net_worker::pause::PAUSED_LABEL;
pub use dml_net_worker::{Options, Resources};

/// A handle to a worker. Cloning it is cheap.
#[derive(Clone)]
pub struct Worker {
    shared: Arc<WorkerState>,
    /// Built when they are first needed.
    routers: Arc<OnceLock<Routers>>,
}

#[compile_once]
impl Worker {
    /// Creates a worker that reaches the db nodes through `link` and supports the algorithms of `engine`.
    pub fn new(link: Link, engine: impl Into<Arc<Engine>>, options: Options) -> Self {
        Self::builder(link, engine).options(options).build()
    }

    /// Returns a builder, which has more settings than [`Options`].
    pub fn builder(link: Link, engine: impl Into<Arc<Engine>>) -> WorkerBuilder {
        WorkerBuilder {
            link,
            engine: engine.into(),
            options: Options::default(),
            resources: Resources::default(),
        }
    }

    /// Returns the router for the REST API and the web console. Serve it, nest it in a larger app, or call it in
    /// the same process.
    ///
    /// All routers of one worker share the same caches and limits.
    pub fn router(&self) -> Router {
        self.routers().public.clone()
    }

    /// Computes work units, the tasks of deployments and the steps of workflows until [`Worker::stop`] is called. A
    /// worker serves the API even if this is never called.
    pub async fn run(&self) {
        let worker = self.clone();
        let connect = Arc::new(move |actor: dml_core::ledger::Actor| {
            (worker.routers().client_for(actor.clone()), worker.routers().api_for(actor))
        });
        self.shared.clone().run(connect).await;
    }

    /// Stops claiming work units and steps, and waits for the running ones to finish. Call [`Worker::stop`] afterwards,
    /// or when you can wait no longer.
    ///
    /// The worker stays ready, and goes on serving requests and deployments. Steps that only wait are released at once.
    pub async fn drain(&self) {
        self.shared.drain().await;
    }

    /// Stops or resumes claiming work units and steps.
    #[doc(hidden)]
    pub fn set_paused(&self, is_paused: bool) {
        self.shared.set_paused(is_paused);
    }

    /// Stops [`Worker::run`]. Running work units and steps have until `timeout` to finish, and are stopped and released otherwise.
    ///
    /// From then on the worker reports that it is not ready and long polls return immediately. Other requests
    /// are served as before.
    pub async fn stop(&self, timeout: Duration) {
        self.shared.stop(timeout).await;
    }

    /// Like [`Worker::stop`], but the cluster lists the worker as active until [`Worker::announce_stop`].
    #[doc(hidden)]
    pub async fn stop_unannounced(&self, timeout: Duration) {
        self.shared.stop_unannounced(timeout).await;
    }

    #[doc(hidden)]
    pub async fn announce_stop(&self) {
        self.shared.announce_stop().await;
    }

    /// Stores what requests have logged since [`Worker::stop`]. Call it when the server has answered the last of them.
    pub async fn flush(&self) {
        self.shared.flush_streams().await;
    }

    /// Writes the rows that are not stored yet to [`Resources::spool`], without waiting for a db node.
    #[doc(hidden)]
    pub async fn spool(&self) {
        self.shared.spool_rows().await;
    }

    /// Returns an observer that adds the HTTP server's own refusals to the audit trail.
    #[doc(hidden)]
    pub fn refusal_observer(&self) -> RefusalObserver {
        let trail = self.shared.audit.clone();
        Box::new(move |request, problem| trail.record(&unrouted_refusal(request, problem)))
    }

    /// Adds the metrics of a db node in the same process to those of this worker.
    #[doc(hidden)]
    pub fn expose_metrics_of(&self, db: &dml_net_db::Db) {
        self.shared.embedded_db_metrics.get_or_init(|| db.metrics_source());
    }

    fn routers(&self) -> &Routers {
        self.routers.get_or_init(|| Routers::new(self.shared.clone()))
    }
}

/// Configures a [`Worker`]. Create it with [`Worker::builder`].
#[must_use]
pub struct WorkerBuilder {
    link: Link,
    engine: Arc<Engine>,
    options: Options,
    resources: Resources,
}

impl WorkerBuilder {
    /// Sets the worker's name, slots and authentication.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Sets the labels, the memory limit and the bucket.
    pub fn resources(self, resources: Resources) -> Self {
        Self { resources, ..self }
    }

    /// Creates the worker.
    pub fn build(self) -> Worker {
        let shared = WorkerState::new(self.link, self.engine, self.options, self.resources);
        Worker { shared, routers: Arc::default() }
    }
}
