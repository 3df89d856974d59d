//! The authorization code flow, with PKCE (RFC 7636).
//!
//! The state, the nonce and the code verifier are derived from one secret, the *verifier*, which the user's browser or
//! terminal keeps. One worker can therefore start a sign-in, and another finish it.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use dml_core::ErrorCode;
use dml_net_protocol::{compile_once, problem::Problem, routes::escape, secret::Secret};
use hyper::{Method, Request, header};
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::{IdentityProvider, discovery::unavailable, verification::printable};

/// The state of a sign-in from a terminal. Its callback only shows the code, which is useless without the verifier.
#[doc(hidden)]
pub const TERMINAL_STATE: &str = "started-in-a-terminal";

/// Returns the state that ties a callback to the browser that has `verifier`.
#[doc(hidden)]
pub fn login_state(verifier: &Secret) -> String {
    hash(&format!("state:{}", verifier.reveal()))
}

pub(super) fn nonce(verifier: &str) -> String {
    hash(&format!("nonce:{verifier}"))
}

fn code_verifier(verifier: &Secret) -> String {
    hash(&format!("pkce:{}", verifier.reveal()))
}

fn hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

#[compile_once]
impl IdentityProvider {
    /// Returns the provider's page on which a user signs in.
    #[doc(hidden)]
    pub async fn authorization_url(&self, verifier: &Secret, state: &str) -> Result<String, Problem> {
        let published = self.remote.published().await?;
        let endpoint = &published.metadata.authorization_endpoint;
        let mut scopes = vec!["openid"];
        scopes.extend(self.settings.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        let query = form(&[
            ("response_type", "code"),
            ("client_id", self.settings.client_id.as_str()),
            ("redirect_uri", self.redirect_uri().as_str()),
            ("scope", scopes.join(" ").as_str()),
            ("state", state),
            ("nonce", nonce(verifier.reveal()).as_str()),
            ("code_challenge", hash(&code_verifier(verifier)).as_str()),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Exchanges an authorization code for a session. [`Self::verify`] checks its nonce and its groups.
    #[doc(hidden)]
    pub async fn redeem(&self, verifier: &Secret, code: &str) -> Result<Secret, Problem> {
        let id_token = self.request_id_token(verifier, code).await?;
        self.decode(&id_token, &[], true).await?;
        format!("{id_token}.{}", verifier.reveal()).parse().map_err(|_| {
            let limit = Secret::MAX_BYTES;
            let detail = format!(
                "the session would exceed {limit} bytes: make the identity provider send fewer groups"
            );
            Problem::of(ErrorCode::LoginFailed, detail)
        })
    }

    async fn request_id_token(&self, verifier: &Secret, code: &str) -> Result<String, Problem> {
        let published = self.remote.published().await?;
        let url = &published.metadata.token_endpoint;
        let methods = &published.metadata.token_endpoint_auth_methods_supported;
        let takes_basic = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let client_id = self.settings.client_id.as_str();
        let client_secret = self.settings.client_secret().map_err(|why| unavailable(url, why))?;
        let redirect_uri = self.redirect_uri();
        let code_verifier = code_verifier(verifier);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri.as_str()),
            ("code_verifier", code_verifier.as_str()),
        ];
        let mut request = Request::builder()
            .method(Method::POST)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        match client_secret.as_deref() {
            Some(secret) if takes_basic => {
                // RFC 6749, section 2.3.1.
                let credentials = BASE64_STANDARD.encode(format!("{}:{}", escape(client_id), escape(secret)));
                request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
            }
            Some(secret) => fields.extend([("client_id", client_id), ("client_secret", secret)]),
            None => fields.push(("client_id", client_id)),
        }
        let (status, body) = self.remote.send(url, request, form(&fields).into()).await?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reason = response["error_description"].as_str().map(printable);
        match (response["id_token"].as_str(), response["error"].as_str()) {
            (Some(id_token), _) if status.is_success() => Ok(id_token.into()),
            (_, Some("invalid_grant")) => {
                let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
                let detail =
                    format!("the code is wrong, has expired or was already used{reason}: sign in again");
                Err(Problem::of(ErrorCode::LoginFailed, detail))
            }
            (_, Some(error)) => {
                let reason = reason.as_deref().unwrap_or("check client_id and client_secret_file");
                Err(unavailable(url, format!("{error:.100}; {reason}")))
            }
            (_, None) => Err(unavailable(url, format!("{status} without an ID token"))),
        }
    }

    fn redirect_uri(&self) -> String {
        format!("{}/login/callback", self.console_url())
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect::<Vec<_>>().join("&")
}
