//! The link that signs a browser in to the console. It carries a token, which the browser then keeps as a cookie.

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, header},
    middleware::{self, Next},
    response::{IntoResponse, Redirect, Response},
};
use dml_core::Scope;
use dml_net::{
    Client,
    transport::{handshake::ClusterId, identity::Secret},
    view::TokenRequest,
};

use crate::cli::error::CliError;

const PATH: &str = "/sign-in";

pub(super) const LIFETIME: &str = "12h";

/// Creates an administrator's token, and returns the link for the console at `url`.
pub(super) async fn link(client: &Client, url: &str) -> Result<String, CliError> {
    let mut request = TokenRequest::new("console-link", Scope::Admin);
    request.expires_in = Some(LIFETIME.into());
    let token = client.issue_token(&request).await?;
    let secret =
        token.secret.as_ref().ok_or_else(|| CliError::failed("the cluster did not return a secret"))?;
    Ok(format!("{url}{PATH}?token={}", secret.reveal()))
}

/// Makes a worker's routes accept the link and its cookie. They still authenticate every request themselves.
pub(super) fn accept_links(router: Router, cluster: ClusterId) -> Router {
    // `__Host-` keeps other hosts of the domain from setting it. The ID separates clusters on one host.
    let prefix = format!("__Host-dml-link-{:.12}=", cluster.to_string());
    Router::new().fallback_service(router).layer(middleware::from_fn_with_state(prefix, with_cookie))
}

async fn with_cookie(State(prefix): State<String>, mut request: Request, next: Next) -> Response {
    let token = request.uri().query().and_then(|query| query.strip_prefix("token="));
    if request.uri().path() == PATH
        && let Some(token) = token.and_then(|token| token.parse::<Secret>().ok())
    {
        // The server's check of `Origin`, and `SameSite`, keep other sites from using it.
        let cookie = format!("{prefix}{}; Path=/; Secure; HttpOnly; SameSite=Lax", token.reveal());
        let headers = [(header::SET_COOKIE, cookie), (header::CACHE_CONTROL, "no-store".into())];
        return (headers, Redirect::to("./")).into_response();
    }
    if !request.headers().contains_key(header::AUTHORIZATION)
        && let Some(bearer) = bearer(request.headers(), &prefix)
    {
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
    next.run(request).await
}

fn bearer(headers: &HeaderMap, prefix: &str) -> Option<HeaderValue> {
    // The cookies of other applications on the host need not be ASCII.
    let lines = headers.get_all(header::COOKIE).into_iter();
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let token = pairs.find_map(|pair| std::str::from_utf8(pair).ok()?.trim().strip_prefix(prefix))?;
    let mut bearer = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    bearer.set_sensitive(true);
    Some(bearer)
}
