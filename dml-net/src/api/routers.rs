//! Assembles a worker's routers from the declared operations and the web console.

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Request, State},
    handler::Handler,
    http::{Method, Uri},
    middleware::{from_fn_with_state, map_request_with_state, map_response},
    routing::post,
};
use dml_core::{ErrorCode, Scope, ledger::Actor};
use dml_net_client::Client;
use dml_net_protocol::{permission::Permission, problem::Problem, routes::ASSISTANCE};
use dml_net_services::{Requester, Services};
use dml_net_transport::{server::BodyBudget, telemetry::metrics::instrument};
use dml_net_worker::WorkerState;
use futures_util::FutureExt;
use tower::ServiceExt;

use super::{
    access::StepUser,
    audit::{self, Origin, Subject},
    browser_login::{self, BrowserLogin},
    call, chunk_tasks,
    middleware::{self, Gate},
    mlflow_json::{is_mlflow_path, unsupported},
    operations::Operations,
    routes,
};

pub(crate) struct Routers {
    /// The REST API and the console, behind authentication.
    pub(crate) public: Router,
    /// The REST API without the middleware, for the console and the steps of workflows, whose user is already known.
    internal: Router,
    step_scope: Scope,
}

impl Routers {
    pub(crate) fn new(worker: Arc<WorkerState>) -> Self {
        let services = Services::new(worker.clone());
        // Without authentication, everyone is an administrator.
        let step_scope = if services.is_guarded() { Scope::Write } else { Scope::Admin };
        let gate = Gate::new(services.clone(), BodyBudget::within(worker.memory.clone()));
        let guard = |permission| from_fn_with_state((gate.clone(), permission), middleware::handle);

        let login = BrowserLogin::new(&services);
        let trail = worker.audit.clone();
        let observe = |subject: Subject| from_fn_with_state((trail.clone(), subject), audit::observe);

        let mut internal = Router::new();
        let mut public = Router::new();
        for route in Operations::routes(routes::declare) {
            let mut handler = route.handler.route_layer(DefaultBodyLimit::max(route.body_limit));
            if route.is_change {
                handler = handler.route_layer(map_response(audit::note_result));
            }
            let subject = Subject::Operation { path: route.path, is_change: route.is_change };
            internal = internal.route(route.path, handler.clone().route_layer(observe(subject)));
            public = public.route(
                route.path,
                handler.route_layer(guard(route.permission)).route_layer(observe(subject)),
            );
        }
        let assistant = worker.clone();
        let assistance = post(async move |request: Request| assistant.accept_worker(request));
        for (path, handler) in [(ASSISTANCE, assistance), (chunk_tasks::PATH, post(chunk_tasks::run))] {
            let subject = Subject::Operation { path, is_change: false };
            public = public
                .route(path, handler.route_layer(guard(Permission::Worker)).route_layer(observe(subject)));
        }
        let internal = internal
            .route_layer(from_fn_with_state(gate.clone(), middleware::charge))
            .fallback(no_route)
            .method_not_allowed_fallback(no_method)
            .with_state(services.clone());
        let mut public = public
            .fallback(no_route.layer((observe(Subject::Undeclared), guard(Permission::ByMethod))))
            .method_not_allowed_fallback(
                no_method.layer((observe(Subject::Undeclared), guard(Permission::ByMethod))),
            )
            .with_state(services);

        let requests = worker.metrics.requests.clone();
        let client = map_request_with_state(internal.clone(), add_client);
        let stopping = move || {
            let worker = worker.clone();
            async move { worker.stopping().await }.boxed()
        };
        for (permission, pages) in dml_net_console::routers(Arc::new(stopping)) {
            public = public
                .merge(pages.layer(client.clone()).layer(guard(permission)).layer(observe(Subject::Page)));
        }
        if let Some(login) = login {
            for (path, permission, handler) in browser_login::routes() {
                let subject = Subject::Operation { path, is_change: false };
                let handler = handler.route_layer(guard(permission)).route_layer(observe(subject));
                public = public.route(path, handler.with_state(login.clone()));
            }
            public = public.layer(from_fn_with_state(login, browser_login::with_session));
        }
        Self { public: instrument(public, requests), internal, step_scope }
    }

    /// Returns the client through which a workflow's step calls the API.
    pub(crate) fn client_for(&self, actor: Actor) -> Client {
        call::client_for(
            self.internal.clone(),
            Requester::for_actor(actor, self.step_scope),
            Origin::WORKFLOW,
        )
    }

    /// Returns the API for the program of a step. The caller must authenticate the requests.
    pub(crate) fn api_for(&self, actor: Actor) -> Router {
        let user = StepUser(Requester::for_actor(actor, self.step_scope));
        let public = self.public.clone();
        Router::new().fallback(move |mut request: Request| {
            request.extensions_mut().insert(user);
            request.extensions_mut().insert(Origin::WORKFLOW);
            public.oneshot(request)
        })
    }
}

/// Gives a page of the console the client through which it calls the API as its user.
async fn add_client(
    State(api): State<Router>,
    Extension(user): Extension<Requester>,
    mut request: Request,
) -> Request {
    if user.is_single_sign_on() {
        request.extensions_mut().insert(Arc::new(user.view()));
    }
    let origin = Origin::console(&request);
    request.extensions_mut().insert(call::client_for(api, user, origin));
    request
}

async fn no_route(method: Method, uri: Uri) -> Problem {
    if is_mlflow_path(uri.path()) {
        return unsupported(&method, uri.path());
    }
    Problem::not_found("there is no such route")
}

async fn no_method(method: Method, uri: Uri) -> Problem {
    if is_mlflow_path(uri.path()) {
        return unsupported(&method, uri.path());
    }
    Problem::of(ErrorCode::MethodNotAllowed, "this route does not support this method")
}

#[cfg(test)]
mod tests {
    use dml_compute::{Engine, Registry};
    use dml_net_client::{ClientError, link::Link};
    use dml_net_transport::peer::Peer;
    use dml_net_worker::{Options, Resources};

    use super::*;

    #[tokio::test]
    async fn a_step_is_no_administrator_in_a_cluster_with_authentication() {
        for guarded in [false, true] {
            let link = Link::new([Peer::router(crate::Db::in_memory().unwrap().router())]);
            let engine = Arc::new(Engine::new(Registry::default()));
            let worker = WorkerState::new(
                link,
                engine,
                Options { guarded, ..Options::default() },
                Resources::default(),
            );
            let routers = Routers::new(worker);
            let actor = Actor::new("alice", "a step", false);
            for client in
                [routers.client_for(actor.clone()), Client::new([Peer::router(routers.api_for(actor))])]
            {
                let result = client.search_logs(&Default::default()).await;
                let is_refused = matches!(&result, Err(ClientError::Problem(problem)) if problem.is(ErrorCode::OutOfScope));
                assert_eq!((is_refused, result.is_ok()), (guarded, !guarded));
            }
        }
    }
}
