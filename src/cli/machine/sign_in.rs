//! The link that signs in at a worker's own address. It carries a token, which the client then keeps as a cookie.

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
    transport::{
        handshake::ClusterId,
        identity::{Secret, machines::CONSOLE_TOKEN},
    },
    view::TokenRequest,
};

use crate::cli::error::CliError;

pub(super) const PATH: &str = "/sign-in";

const LIFETIME: &str = "12h";

/// Creates an administrator's token, and returns the link for the console at `url`.
pub(super) async fn link(client: &Client, url: &str) -> Result<String, CliError> {
    Ok(format!("{url}{PATH}?token={}", create_token(client, LIFETIME).await?.reveal()))
}

/// Creates an administrator's token for the console.
pub(super) async fn create_token(client: &Client, lifetime: &str) -> Result<Secret, CliError> {
    let mut request = TokenRequest::new(CONSOLE_TOKEN, Scope::Admin);
    request.expires_in = Some(lifetime.into());
    let token = client.create_token(&request).await?;
    token.secret.clone().ok_or_else(|| CliError::failed("the cluster did not return a secret"))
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
    let bearer = cookies(request.headers(), &prefix).next().and_then(bearer);
    if !request.headers().contains_key(header::AUTHORIZATION)
        && let Some(bearer) = bearer
    {
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
    next.run(request).await
}

/// Returns the values of the cookies that start with `prefix`, which is `NAME=`.
pub(super) fn cookies<'a>(headers: &'a HeaderMap, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    // The cookies of other applications on the host need not be ASCII.
    let lines = headers.get_all(header::COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| std::str::from_utf8(pair).ok()?.trim().strip_prefix(prefix))
}

pub(super) fn bearer(token: &str) -> Option<HeaderValue> {
    let mut bearer = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    bearer.set_sensitive(true);
    Some(bearer)
}
