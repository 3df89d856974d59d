//! The authenticated user of the request that is being handled.

use axum::{
    Router,
    extract::{FromRequestParts, Request},
    http::request::Parts,
};
use dml_net_client::Client;
use dml_net_protocol::problem::Problem;
use dml_net_services::{Requester, Services, idempotency::IdempotencyKey};
use dml_net_transport::peer::Peer;
use tower::ServiceExt;

use super::{
    audit::Origin,
    extract::{Idempotent, NoParameters, QueryParams},
};

/// An extractor for the services, and the user to call them for.
pub(crate) struct Call(pub(crate) Services, pub(crate) Requester);

impl FromRequestParts<Services> for Call {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, services: &Services) -> Result<Self, Problem> {
        let call = parts.extensions.get::<Requester>().map(|user| Self(services.clone(), user.clone()));
        call.ok_or_else(|| Problem::internal("the request has no authenticated user"))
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

/// Returns a client that calls `api` in this process on behalf of `user`.
pub(super) fn client_for(api: Router, user: Requester, origin: Origin) -> Client {
    let call = move |mut request: Request| {
        request.extensions_mut().insert(user);
        request.extensions_mut().insert(origin);
        api.oneshot(request)
    };
    Client::new([Peer::router(Router::new().fallback(call))])
}
