//! Admits only a browser that has opened the sign-in link.
//!
//! Cookies ignore ports (RFC 6265, section 8.5), so any user's server on localhost could receive one for `/`. The
//! console is therefore served under a random path, to which its cookie is limited. A request needs both, so a page's
//! address alone admits nobody.

use axum::{
    extract::Request,
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
};

use crate::cli::{
    error::CliError,
    machine::sign_in,
    url_secret::{is_same, random_digits},
};

const COOKIE: &str = "dml-console=";

pub(super) struct Gate {
    /// The secret in the link and in the cookie. The cluster does not know it.
    key: String,
    mount_path: String,
}

impl Gate {
    pub(super) fn new() -> Result<Self, CliError> {
        Ok(Self { key: random_digits()?, mount_path: format!("/{}", random_digits()?) })
    }

    pub(super) fn sign_in_path(&self) -> String {
        format!("{}?token={}", sign_in::PATH, self.key)
    }

    pub(super) fn mount_path(&self) -> &str {
        &self.mount_path
    }

    /// Returns the URI without the mount path, if the browser has signed in.
    pub(super) fn admit(&self, request: &Request) -> Option<Uri> {
        let target = request.uri().path_and_query()?.as_str();
        let (mount_path, route) = target.split_at_checked(self.mount_path.len())?;
        let has_key = sign_in::cookies(request.headers(), COOKIE).any(|key| is_same(key, &self.key));
        let is_admitted = has_key && is_same(mount_path, &self.mount_path) && route.starts_with('/');
        route.parse().ok().filter(|_| is_admitted)
    }

    /// Sets the cookie if `uri` is the sign-in link, and otherwise refuses the request.
    pub(super) fn sign_in(&self, uri: &Uri) -> Response {
        if !is_same(&uri.to_string(), &self.sign_in_path()) {
            let text = "To sign in, open the link that `dml up` printed on this machine. It changes at every start.\n";
            return (StatusCode::FORBIDDEN, text).into_response();
        }
        let home = format!("{}/", self.mount_path);
        let cookie = format!("{COOKIE}{}; Path={home}; HttpOnly; SameSite=Lax", self.key);
        let headers = [(header::SET_COOKIE, cookie), (header::CACHE_CONTROL, "no-store".into())];
        (headers, Redirect::to(&home)).into_response()
    }
}
