//! Single sign-on in a browser. The session is a bearer token that travels in cookies.
//!
//! The server's check of `Origin`, and `SameSite`, keep other sites from using it.

mod cookies;

use std::sync::Arc;

use axum::{
    Form,
    body::{Body, to_bytes},
    extract::{DefaultBodyLimit, Request, State},
    http::{HeaderMap, HeaderValue, Method, header},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
    routing::{MethodRouter, get, post},
};
use dml_core::ErrorCode;
use dml_net_console::login as pages;
use dml_net_protocol::{
    permission::Permission,
    problem::Problem,
    view::{NewSession, SessionView},
};
use dml_net_services::{Requester, Services};
use dml_net_transport::{oidc::TERMINAL_STATE, server::MountPath};
use serde::Deserialize;

use self::cookies::Cookies;
use super::{access::attributed, extract::QueryParams};

/// The route that prompts for one of the cluster's tokens. It is at the root, because a browser repeats such a
/// credential only within the same directory.
const TOKEN_LOGIN: &str = "/login-with-token";

const MAX_NEXT_BYTES: usize = 2000;
const MAX_FORM_BYTES: usize = 1 << 10;
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// The state of the routes and of the middleware.
pub(super) struct BrowserLogin {
    services: Services,
    console_url: String,
    cookies: Cookies,
}

type Shared = State<Arc<BrowserLogin>>;

impl BrowserLogin {
    /// Returns `None` if the worker has no identity provider.
    pub(super) fn new(services: &Services) -> Option<Arc<Self>> {
        let url = services.identity_provider()?.console_url();
        Some(Arc::new(Self {
            services: services.clone(),
            console_url: url.into(),
            cookies: Cookies::new(url),
        }))
    }

    fn redirect(&self, next: &str) -> Response {
        Redirect::to(&format!("{}{}", self.console_url, local_path(next))).into_response()
    }

    fn enter(&self, user: Requester, session: Result<SessionView, Problem>, next: &str) -> Response {
        let response = session.map(|session| {
            let mut response = self.redirect(next);
            self.cookies.set_session(&mut response, Some(&session));
            response
        });
        attributed(user, response.into_response())
    }
}

/// Returns the path, the permission and the handler of each route.
pub(super) fn routes() -> [(&'static str, Permission, MethodRouter<Arc<BrowserLogin>>); 6] {
    [
        ("/login", Permission::Public, get(start)),
        ("/login/callback", Permission::Public, get(callback)),
        ("/login/console.css", Permission::Public, get(async || pages::stylesheet())),
        (
            "/login/owner",
            Permission::Public,
            post(switch_owner).route_layer(DefaultBodyLimit::max(MAX_FORM_BYTES)),
        ),
        ("/logout", Permission::Public, post(logout)),
        (TOKEN_LOGIN, Permission::Read, get(async || Redirect::to("./"))),
    ]
}

/// Returns `next` if appending it to the console's URL cannot lead to another site, and otherwise the overview.
fn local_path(next: &str) -> &str {
    let is_valid = next.starts_with('/')
        && next.len() <= MAX_NEXT_BYTES
        && next.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { next } else { "/" }
}

/// Presents the session as a bearer token, and shows the sign-in page to a browser that is refused.
pub(super) async fn with_session(State(login): Shared, mut request: Request, next: Next) -> Response {
    if !request.headers().contains_key(header::AUTHORIZATION)
        && let Some(session) = login.cookies.session(request.headers())
        && let Ok(mut bearer) = HeaderValue::try_from(format!("Bearer {}", session.reveal()))
    {
        bearer.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    if !accept.is_some_and(|accept| accept.contains("text/html")) || request.uri().path() == TOKEN_LOGIN {
        return next.run(request).await;
    }
    let MountPath(mount) = MountPath::of(request.uri(), request.extensions());
    let can_return = request.method() == Method::GET && !request.uri().path().starts_with("/login");
    let page =
        request.uri().path_and_query().filter(|_| can_return).map_or("/", |path| path.as_str()).to_string();

    let response = next.run(request).await;
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/problem+json") {
        return response;
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, MAX_PROBLEM_BYTES).await.unwrap_or_default();
    match serde_json::from_slice::<Problem>(&body) {
        Ok(problem) if matches!(problem.status, 401 | 403) || problem.is(ErrorCode::ProviderUnavailable) => {
            let page = pages::sign_in(&mount, &login.console_url, local_path(&page), &problem);
            let mut response = (head.status, [(header::WWW_AUTHENTICATE, "Bearer")], page).into_response();
            // A refused sign-in removes its cookie.
            for cookie in head.headers.get_all(header::SET_COOKIE) {
                response.headers_mut().append(header::SET_COOKIE, cookie.clone());
            }
            response
        }
        Ok(_) | Err(_) => Response::from_parts(head, Body::from(body)),
    }
}

#[derive(Deserialize)]
struct StartQuery {
    #[serde(default)]
    next: String,
}

async fn start(
    State(login): Shared,
    QueryParams(query): QueryParams<StartQuery>,
) -> Result<Response, Problem> {
    let started = login.services.credentials().start_login(true).await?;
    let mut response = Redirect::to(&started.url).into_response();
    login.cookies.set_login(&mut response, &started.verifier, local_path(&query.next));
    Ok(response)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CallbackQuery {
    state: String,
    code: Option<String>,
    error: String,
    error_description: String,
}

async fn callback(
    State(login): Shared,
    MountPath(mount): MountPath,
    headers: HeaderMap,
    QueryParams(query): QueryParams<CallbackQuery>,
) -> Result<Response, Problem> {
    let Some(code) = query.code else {
        // Anyone can link to this page, so it shows an error's code and no free text.
        let error: String =
            query.error.chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').take(40).collect();
        let reason: String = query.error_description.chars().filter(|c| !c.is_control()).take(500).collect();
        if query.state == TERMINAL_STATE || login.cookies.login(&headers, &query.state).is_some() {
            tracing::info!(error, reason, "the identity provider refused a sign-in");
        }
        let detail = format!(
            "the identity provider refused the sign-in ({error}): try again, or ask an administrator to look up the \
             reason in the worker's log"
        );
        return Err(Problem::of(ErrorCode::LoginFailed, detail));
    };
    if query.state == TERMINAL_STATE {
        return Ok(pages::code(&mount, &code));
    }
    let (verifier, next) = login.cookies.login(&headers, &query.state).ok_or_else(|| {
        let detail =
            "this sign-in has expired, or began in another browser: allow cookies, and sign in again";
        Problem::of(ErrorCode::LoginFailed, detail)
    })?;
    let (user, session) =
        login.services.credentials().finish_login(NewSession::new(verifier.clone(), code)).await?;
    let mut response = login.enter(user, session, &next);
    login.cookies.remove_login(&mut response, &verifier);
    Ok(response)
}

#[derive(Deserialize)]
struct OwnerForm {
    owner: String,
}

async fn switch_owner(
    State(login): Shared,
    headers: HeaderMap,
    Form(form): Form<OwnerForm>,
) -> Result<Response, Problem> {
    let token =
        login.cookies.session(&headers).ok_or_else(|| Problem::of(ErrorCode::NoToken, "sign in first"))?;
    let (user, session) = login.services.credentials().open_session(token, Some(form.owner)).await?;
    Ok(login.enter(user, session, "/"))
}

async fn logout(State(login): Shared) -> Response {
    let mut response = login.redirect("/");
    login.cookies.set_session(&mut response, None);
    response
}
