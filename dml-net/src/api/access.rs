//! Authentication and authorization of API requests, in a cluster with certificates. Administrators present a
//! client certificate, and other users a token of the cluster or of its identity provider.

use std::time::Duration;

use axum::{
    Extension,
    body::Body as HttpBody,
    http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::{ErrorCode, Scope};
use dml_net_protocol::{
    permission::Permission,
    problem::Problem,
    routes::{ASSISTANCE, LOG_SEARCH, NODE_LOG_SEARCH},
};
use dml_net_services::{Requester, Services, access::authentication::Freshness};
use dml_net_transport::identity::{Caller, Principal, machines::CertificateId, revoked_response};
use futures_util::StreamExt;

/// The owner of the step whose program has sent a request, as an extension of that.
#[derive(Clone)]
pub(super) struct StepUser(pub(super) Requester);

/// Authenticates a request. Returns its user if it may proceed, or else the error response.
pub(super) async fn authorize(
    services: &Services,
    permission: Permission,
    caller: Option<Extension<Caller>>,
    extensions: &Extensions,
    (method, headers): (&Method, &HeaderMap),
) -> Result<Requester, Response> {
    let step_user = extensions.get::<StepUser>().map(|StepUser(user)| user.clone());
    if !services.is_guarded() {
        return Ok(step_user.unwrap_or_else(|| Requester::anonymous(Scope::Admin)));
    }
    let certificate = extensions.get::<CertificateId>();
    if let Some(certificate) = certificate.filter(|_| permission != Permission::Public)
        && let Err(problem) = services.check_certificate(certificate).await
    {
        let response = problem.into_response();
        return Err(match caller {
            Some(Extension(Caller(Some(admin @ Principal::Admin(_))))) => {
                attributed(administrator(admin), response)
            }
            Some(_) | None => response,
        });
    }
    let needed = match permission {
        Permission::Public => return Ok(Requester::anonymous(Scope::Read)),
        Permission::DbNode | Permission::Worker => {
            let rejection = reject_unless_node(services, permission, caller).await;
            return rejection.map_or_else(|| Ok(Requester::anonymous(Scope::Admin)), Err);
        }
        Permission::Read | Permission::Online => Scope::Read,
        Permission::ByMethod if [Method::GET, Method::HEAD].contains(method) => Scope::Read,
        Permission::Write | Permission::ByMethod => Scope::Write,
        Permission::Admin => Scope::Admin,
    };
    let freshness =
        if permission == Permission::Online { Freshness::StaleInOutage } else { Freshness::Recent };
    let accepts = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_browser = accepts.is_some_and(|accept| accept.contains("text/html"));
    let granted = match caller {
        Some(_) | None if let Some(user) = step_user => Ok(user),
        Some(Extension(Caller(Some(principal @ Principal::Admin(_))))) => {
            match services.is_revoked(principal, freshness).await {
                Ok(false) => Ok(administrator(principal)),
                Ok(true) => {
                    return Err(attributed(administrator(principal), revoked_response(Some(principal))));
                }
                Err(problem) => Err(problem),
            }
        }
        Some(_) | None => {
            let credential =
                headers.get(header::AUTHORIZATION).map(|value| value.to_str().unwrap_or_default());
            services.authenticate(credential, freshness).await
        }
    };
    match granted {
        Ok(user) => {
            let allowed =
                if permission == Permission::Online { user.require_online() } else { user.require(needed) };
            match allowed {
                Ok(()) => Ok(user),
                Err(problem) => Err(attributed(user, problem.into_response())),
            }
        }
        Err(problem) => {
            let is_unauthenticated = problem.status == StatusCode::UNAUTHORIZED;
            let mut response = problem.into_response();
            if is_unauthenticated {
                // A Basic challenge makes a browser prompt for the token.
                let challenge = if is_browser { "Basic realm=\"dml\", charset=\"UTF-8\"" } else { "Bearer" };
                response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
            Err(response)
        }
    }
}

fn administrator(principal: Principal) -> Requester {
    let mut user = Requester::new(None, principal.name(), Scope::Admin);
    user.credential = Some(format!("certificate:{}", principal.name()));
    user
}

/// Tells the audit trail whom a response refuses or signs in.
pub(super) fn attributed(user: Requester, mut response: Response) -> Response {
    response.extensions_mut().insert(user);
    response
}

/// Returns an error response unless the caller has the node's certificate that `permission` asks for, and it is not revoked.
async fn reject_unless_node(
    services: &Services,
    permission: Permission,
    caller: Option<Extension<Caller>>,
) -> Option<Response> {
    let principal = match (permission, caller.and_then(|Extension(Caller(principal))| principal)) {
        (Permission::DbNode, Some(principal @ Principal::Db(_)))
        | (Permission::Worker, Some(principal @ Principal::Worker(_))) => principal,
        _ => {
            let detail = match permission == Permission::Worker {
                true => format!("only workers may access {ASSISTANCE}"),
                false => {
                    format!("only db nodes may access {NODE_LOG_SEARCH}: administrators use {LOG_SEARCH}")
                }
            };
            return Some(Problem::of(ErrorCode::NotANode, detail).into_response());
        }
    };
    match services.is_revoked(principal, Freshness::Recent).await {
        Ok(false) => None,
        Ok(true) => Some(revoked_response(Some(principal))),
        Err(problem) => Some(problem.into_response()),
    }
}

/// With authentication, ends an event stream after [`MAX_STREAM_LIFETIME`], so that the client reconnects and is
/// authorized again.
pub(super) fn limit_stream(services: &Services, response: Response) -> Response {
    let is_stream =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
    if !is_stream || !services.is_guarded() {
        return response;
    }
    response.map(|events| {
        HttpBody::from_stream(events.into_data_stream().take_until(tokio::time::sleep(MAX_STREAM_LIFETIME)))
    })
}

/// Maximum duration of an event stream in a cluster with authentication.
const MAX_STREAM_LIFETIME: Duration = Duration::from_secs(60);
