//! The authenticated user of the request that is being handled.
//!
//! It is task-local, not a request extension, so that it also reaches the API calls that the console makes for a page.

use axum::{
    Router,
    body::Body,
    extract::{FromRequestParts, Request},
    http::request::Parts,
};
use dml_net_client::Client;
use dml_net_protocol::problem::Problem;
use dml_net_services::{Requester, Services, idempotency::IdempotencyKey};
use dml_net_transport::peer::Peer;
use futures_util::{StreamExt, stream};
use tower::ServiceExt;

use super::extract::{Idempotent, NoParameters, QueryParams};

tokio::task_local! {
    static CURRENT: Requester;
}

/// An extractor for the services, and the user to call them for.
pub(crate) struct Call(pub(crate) Services, pub(crate) Requester);

impl FromRequestParts<Services> for Call {
    type Rejection = Problem;

    async fn from_request_parts(_: &mut Parts, services: &Services) -> Result<Self, Problem> {
        let call = CURRENT.try_with(|user| Self(services.clone(), user.clone()));
        call.map_err(|_| Problem::internal("the request has no authenticated user"))
    }
}

/// Like [`Call`], for a change to the ledger that takes an idempotency key and no query parameters.
pub(crate) struct Change(pub(crate) Services, pub(crate) Requester, pub(crate) IdempotencyKey);

impl FromRequestParts<Services> for Change {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, services: &Services) -> Result<Self, Problem> {
        QueryParams::<NoParameters>::from_request_parts(parts, services).await?;
        let Idempotent(key) = Idempotent::from_request_parts(parts, services).await?;
        let Call(services, user) = Call::from_request_parts(parts, services).await?;
        Ok(Self(services, user, key))
    }
}

/// Runs a request's handler on behalf of `user`.
pub(super) fn run_as<T>(user: Requester, handler: impl Future<Output = T>) -> impl Future<Output = T> {
    CURRENT.scope(user, handler)
}

/// Produces a response's body on behalf of `user`. The console renders live updates there, after the handler has
/// returned.
pub(super) fn stream_as(user: Requester, body: Body) -> Body {
    let mut chunks = body.into_data_stream();
    let poll =
        stream::poll_fn(move |context| CURRENT.sync_scope(user.clone(), || chunks.poll_next_unpin(context)));
    Body::from_stream(poll)
}

/// Returns a client that calls `api` in this process on behalf of `user`.
pub(crate) fn client_for(api: Router, user: Requester) -> Client {
    let call = move |request: Request| run_as(user, api.oneshot(request));
    Client::new([Peer::router(Router::new().fallback(call))])
}
