//! The authenticated user of the request that is being handled.
//!
//! It is task-local, not a request extension, so that it also reaches the API calls that the console makes for a
//! page, and the lookups of models and tables deep within a handler.

use axum::{
    Router,
    body::Body,
    extract::{FromRequestParts, Request},
    http::request::Parts,
};
use dml_core::{
    Scope,
    ledger::{Actor, DEFAULT_OWNER},
};
use dml_net_client::Client;
use dml_net_protocol::problem::Problem;
use dml_net_transport::peer::Peer;
use futures_util::{StreamExt, stream};
use tower::ServiceExt;

tokio::task_local! {
    static CURRENT: Requester;
}

/// A user and what they may do.
#[derive(Debug, Clone)]
pub(super) struct Requester {
    pub(super) actor: Actor,
    pub(super) scope: Scope,
}

impl Requester {
    /// Creates a user of `owner`, or of the default owner.
    pub(super) fn new(owner: Option<&str>, name: impl Into<String>, scope: Scope) -> Self {
        Self { actor: Actor::new(owner.unwrap_or(DEFAULT_OWNER), name, scope == Scope::Admin), scope }
    }

    /// Runs a request's handler on behalf of this user.
    pub(super) async fn run<T>(self, handler: impl Future<Output = T>) -> T {
        CURRENT.scope(self, handler).await
    }

    /// Produces a response's body on behalf of this user. The console renders live updates there, after the handler
    /// has returned.
    pub(super) fn stream(self, body: Body) -> Body {
        let mut chunks = body.into_data_stream();
        let poll = stream::poll_fn(move |context| {
            CURRENT.sync_scope(self.clone(), || chunks.poll_next_unpin(context))
        });
        Body::from_stream(poll)
    }

    /// Returns the user of the current request. Fails in a task that the request has spawned.
    pub(super) fn current() -> Result<Self, Problem> {
        CURRENT.try_with(Clone::clone).map_err(|_| Problem::internal("the request has no authenticated user"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Requester {
    type Rejection = Problem;

    async fn from_request_parts(_: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::current()
    }
}

/// Returns a client that calls `api` in this process on behalf of a user with the write scope.
pub(crate) fn client_for(api: Router, actor: Actor) -> Client {
    let requester = Requester { actor, scope: Scope::Write };
    let call = move |request: Request| requester.run(api.oneshot(request));
    Client::new([Peer::router(Router::new().fallback(call))])
}
