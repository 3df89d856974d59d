//! The cookies of a pending sign-in and of a session.

use axum::{
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use dml_core::Digest;
use dml_net_protocol::{clock::now, secret::Secret, view::SessionView};
use dml_net_transport::oidc::login_state;

/// Browsers keep 4,096 bytes per cookie, and a token with many groups is longer.
const CHUNK_BYTES: usize = 3800;
const MAX_CHUNKS: usize = Secret::MAX_BYTES.div_ceil(CHUNK_BYTES);

/// The time that a user has at the provider, in seconds.
const LOGIN_LIFETIME: u64 = 900;

/// The cookies of one cluster.
pub(super) struct Cookies {
    prefix: String,
}

impl Cookies {
    pub(super) fn new(console_url: &str) -> Self {
        // `__Host-` keeps other hosts of the domain from setting them. The digest separates clusters on one host.
        Self { prefix: format!("__Host-dml-{}-", Digest::of(console_url.as_bytes()).short()) }
    }

    pub(super) fn session(&self, headers: &HeaderMap) -> Option<Secret> {
        let chunks = (0..MAX_CHUNKS).map_while(|index| self.get(headers, &index.to_string()));
        chunks.collect::<String>().parse().ok()
    }

    /// Replaces or removes the session.
    pub(super) fn set_session(&self, response: &mut Response, session: Option<&SessionView>) {
        let mut rest = session.map_or("", |session| session.token.reveal());
        let lifetime =
            session.map_or(0, |session| (session.expires_ms / 1000).saturating_sub(now().as_secs()));
        for index in 0..MAX_CHUNKS {
            let (chunk, tail) = rest.split_at(rest.len().min(CHUNK_BYTES));
            self.set(response, &index.to_string(), chunk, if chunk.is_empty() { 0 } else { lifetime });
            rest = tail;
        }
    }

    /// Remembers a sign-in and the page that it leads to. Each has its own cookie, so that several tabs can sign in.
    pub(super) fn set_login(&self, response: &mut Response, verifier: &Secret, next: &str) {
        let value = format!("{}.{}", verifier.reveal(), BASE64_URL_SAFE_NO_PAD.encode(next));
        self.set(response, &login_state(verifier), &value, LOGIN_LIFETIME);
    }

    /// Returns the verifier and the next page, if this browser started the sign-in with `state`.
    pub(super) fn login(&self, headers: &HeaderMap, state: &str) -> Option<(Secret, String)> {
        let (verifier, next) = self.get(headers, state)?.split_once('.')?;
        let verifier: Secret = verifier.parse().ok()?;
        let next = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(next).ok()?).ok()?;
        (login_state(&verifier) == state).then_some((verifier, next))
    }

    pub(super) fn remove_login(&self, response: &mut Response, verifier: &Secret) {
        self.set(response, &login_state(verifier), "", 0);
    }

    fn get<'a>(&self, headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
        let start = format!("{}{name}=", self.prefix);
        // The cookies of other applications on the host need not be ASCII.
        let lines = headers.get_all(header::COOKIE).into_iter();
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.find_map(|pair| std::str::from_utf8(pair).ok()?.trim().strip_prefix(start.as_str()))
    }

    fn set(&self, response: &mut Response, name: &str, value: &str, seconds: u64) {
        // With `Strict`, the browser would omit them when the provider sends the user back.
        let cookie = format!(
            "{}{name}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax",
            self.prefix
        );
        let headers = response.headers_mut();
        headers
            .append(header::SET_COOKIE, HeaderValue::try_from(cookie).expect("secrets and base64 are ASCII"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
}
