//! The [`Client`] calls for single sign-on.

use dml_net_protocol::{
    compile_once,
    view::{LoginView, NewSession, SessionView, UserView},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Starts a sign-in at the cluster's identity provider. The user opens its URL in a browser, and gets a code.
    pub async fn start_login(&self) -> Result<LoginView, ClientError> {
        self.get("/v1/login").await
    }

    /// Exchanges that code for a session. Pass its token to [`Client::https`].
    pub async fn finish_login(&self, new: &NewSession) -> Result<SessionView, ClientError> {
        self.post("/v1/login/tokens", new).await
    }

    /// Returns the name, the owner and the scope with which this client acts.
    pub async fn whoami(&self) -> Result<UserView, ClientError> {
        self.get("/v1/whoami").await
    }
}
