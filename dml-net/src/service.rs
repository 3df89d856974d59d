//! Assembles a worker's HTTP service from the REST API and the web console.

use std::sync::Arc;

use axum::{Router, middleware::from_fn_with_state};

use crate::{
    api::{self, state::ApiState},
    client::Client,
    console,
    telemetry::metrics::instrument,
    transport::peer::Peer,
    worker::{Routers, Worker, WorkerState},
};

impl Worker {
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
        self.run_with(Arc::new(move |actor| api::client_for(worker.routers().api.clone(), actor))).await;
    }

    fn routers(&self) -> &Routers {
        self.routers.get_or_init(|| build_routers(&self.shared))
    }
}

fn build_routers(worker: &Arc<WorkerState>) -> Routers {
    let state = ApiState::new(worker.clone());
    let api = api::router(state.clone());
    // The console's client bypasses the middleware, which the browser's request has already passed.
    let client = Client::new([Peer::router(api.clone())]);
    let console = console::router(client, worker.clone());
    let router = api.clone().merge(console).layer(from_fn_with_state(state, api::middleware));
    Routers { public: instrument(router, worker.metrics.requests.clone()), api }
}
