//! Assembles a worker's HTTP service from the REST API and the web console.

use std::sync::Arc;

use axum::{Router, middleware::from_fn_with_state};

use crate::{
    api::{self, state::ApiState},
    client::Client,
    console,
    telemetry::metrics::instrument,
    transport::peer::Peer,
    worker::{Worker, WorkerState},
};

impl Worker {
    /// Returns the router for the REST API and the web console. Serve it, nest it in a larger app, or call it in
    /// the same process.
    ///
    /// All routers of one worker share the same caches and limits.
    pub fn router(&self) -> Router {
        self.router.get_or_init(|| build_router(&self.shared)).clone()
    }
}

fn build_router(worker: &Arc<WorkerState>) -> Router {
    let state = ApiState::new(worker.clone());
    let api = api::router(state.clone());
    // The console's client bypasses the middleware, which the browser's request has already passed.
    let client = Client::new([Peer::router(api.clone())]);
    let console = console::router(client, worker.clone());
    let router = api.merge(console).layer(from_fn_with_state(state, api::middleware));
    instrument(router, worker.metrics.requests.clone())
}
