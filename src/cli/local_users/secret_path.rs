//! A random path that precedes every route of a server. Unlike a token, it works with any client that is given the URL.

use axum::extract::Request;
use dml_net::transport::server::{MountPath, PathPrefix};

use crate::cli::{
    error::CliError,
    url_secret::{is_same, random_digits},
};

#[derive(Clone)]
pub(crate) struct SecretPath(String);

impl SecretPath {
    pub(super) fn new() -> Result<Self, CliError> {
        Ok(Self(format!("/{}", random_digits()?)))
    }

    pub(super) fn reveal(&self) -> &str {
        &self.0
    }

    /// Returns the request without this path, or `None` if it lacks it. The links in its response get the path.
    pub(super) fn admit(&self, request: Request) -> Option<Request> {
        let (mut head, body) = request.into_parts();
        let MountPath(prefix) = MountPath::of(&head.uri, &head.extensions);
        let route = self.strip(head.uri.path_and_query()?.as_str())?;
        // A program that appends a `Location` to the URL repeats the path.
        let route = self.strip(route).unwrap_or(route);
        head.uri = format!("/{}", route.strip_prefix('/').unwrap_or(route)).parse().ok()?;
        // Unlike an extension, the header also reaches a holder to which this process relays.
        head.headers.insert(MountPath::HEADER, format!("{prefix}{}", self.0).parse().ok()?);
        PathPrefix::default().apply(&mut head);
        Some(Request::from_parts(head, body))
    }

    fn strip<'a>(&self, target: &'a str) -> Option<&'a str> {
        let (start, rest) = target.split_at_checked(self.0.len())?;
        let is_segment = rest.is_empty() || rest.starts_with(['/', '?']);
        (is_same(start, &self.0) && is_segment).then_some(rest)
    }
}
