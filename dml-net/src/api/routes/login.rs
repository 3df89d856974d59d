//! The operations with which a terminal or a notebook signs in.

use axum::{
    http::{HeaderName, header},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Online, Public},
    problem::Problem,
    view::{LoginView, NewSession, SessionView, UserView},
};

use crate::api::{access::attributed, call::Call, extract::JsonObject, operations::Operations};

const MAX_BODY_BYTES: usize = 16 << 10;

const NO_STORE: [(HeaderName, &str); 1] = [(header::CACHE_CONTROL, "no-store")];

pub(super) fn declare(api: &mut Operations) {
    api.get("/v1/login", Public, start, "Starts a sign-in at the identity provider")
        .json::<LoginView>("200", "The page to open, and the secret that finishes the sign-in.");
    api.post("/v1/login/tokens", Public, finish, "Exchanges the code of a sign-in for a session")
        .body_limit(MAX_BODY_BYTES)
        .json_request::<NewSession>()
        .json::<SessionView>("200", "The session.");
    api.get("/v1/whoami", Online, whoami, "Shows the caller's name, owner and scope")
        .json::<UserView>("200", "The caller.");
}

async fn start(Call(services, _): Call) -> Result<Response, Problem> {
    let login = services.credentials().start_login(false).await?;
    Ok((NO_STORE, Json(login)).into_response())
}

async fn finish(
    Call(services, _): Call,
    JsonObject(new): JsonObject<NewSession>,
) -> Result<Response, Problem> {
    let (user, session) = services.credentials().finish_login(new).await?;
    Ok(attributed(user, (NO_STORE, session.map(Json)).into_response()))
}

async fn whoami(Call(_, user): Call) -> Json<UserView> {
    Json(user.view())
}
