//! Signing in through the identity provider. These methods take no user, because they establish one.

use dml_core::Scope;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    secret::Secret,
    view::{LoginView, NewSession, SessionView},
};
use dml_net_transport::oidc::{IdentityProvider, TERMINAL_STATE, login_state, with_owner};

use super::{Credentials, tokens::no_randomness};
use crate::Requester;

/// The user whom the provider has authenticated, and their session unless the cluster refuses them.
type LoginOutcome = (Requester, Result<SessionView, Problem>);

#[compile_once]
impl Credentials<'_> {
    /// Starts a sign-in for the console, or else for a terminal.
    pub async fn start_login(&self, is_console: bool) -> Result<LoginView, Problem> {
        let verifier = Secret::random().map_err(|_| no_randomness())?;
        let state = if is_console { login_state(&verifier) } else { TERMINAL_STATE.into() };
        let url = self.provider()?.authorization_url(&verifier, &state).await?;
        Ok(LoginView { url, verifier })
    }

    /// Exchanges the provider's code for a session.
    pub async fn finish_login(&self, new: NewSession) -> Result<LoginOutcome, Problem> {
        let token = self.provider()?.redeem(&new.verifier, new.code.trim()).await?;
        self.open_session(token, new.owner).await
    }

    /// Verifies a session, and makes it act for `owner` if one is given.
    pub async fn open_session(&self, token: Secret, owner: Option<String>) -> Result<LoginOutcome, Problem> {
        let token = match owner {
            Some(owner) => with_owner(&token, &owner)?,
            None => token,
        };
        let account = self.provider()?.verify(&token).await?;
        let expires_ms = account.expires_ms;
        let user = Requester::for_account(account);
        let session =
            user.require(Scope::Read).map(|()| SessionView { token, expires_ms, user: user.view() });
        Ok((user, session))
    }

    fn provider(&self) -> Result<&IdentityProvider, Problem> {
        let detail = "this worker has no identity provider (--oidc): use a token from `dml token add`";
        self.0.identity_provider().ok_or_else(|| Problem::not_found(detail))
    }
}
