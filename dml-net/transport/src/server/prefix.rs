//! Serving under a path prefix, such as `/dml`.
//!
//! Routes never see the prefix. It remains in axum's [`OriginalUri`], as it does when a router is nested in another,
//! and responses that contain absolute paths get it from [`MountPath`].

use std::{convert::Infallible, fmt, str::FromStr};

use axum::{
    extract::{FromRequestParts, OriginalUri},
    http::{Extensions, HeaderValue, Uri, header, request::Parts},
    response::Response,
};

/// Maximum length of a prefix, in bytes.
const MAX_PREFIX_BYTES: usize = 256;

/// The header in which a proxy names the prefix that it removed.
const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

/// The path under which a proxy publishes a server. The default is the root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPrefix(String);

/// The error for an invalid path prefix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is not a valid path prefix: use a path such as /dml, with letters, digits and -._~@, that has at most \
     {MAX_PREFIX_BYTES} characters and does not start with /v1 or /v2"
)]
pub struct ParsePathPrefixError(String);

impl FromStr for PathPrefix {
    type Err = ParsePathPrefixError;

    fn from_str(text: &str) -> Result<Self, ParsePathPrefixError> {
        let path = text.strip_suffix('/').unwrap_or(text);
        let is_plain = |segment: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~@".contains(c);
            !matches!(segment, "" | "." | "..") && segment.chars().all(is_allowed)
        };
        let is_valid = match path.split('/').collect::<Vec<_>>()[..] {
            // Such a prefix could not be told from the start of an API route.
            ["", "v1" | "v2", ..] => false,
            ["", ref segments @ ..] => {
                path.len() <= MAX_PREFIX_BYTES && segments.iter().copied().all(is_plain)
            }
            _ => false,
        };
        if is_valid { Ok(Self(path.into())) } else { Err(ParsePathPrefixError(text.into())) }
    }
}

/// Writes the prefix without a trailing slash, so the root is empty.
impl fmt::Display for PathPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl PathPrefix {
    /// Removes the prefix from a request's path if the proxy has not done so, and records the public path.
    #[doc(hidden)]
    pub fn apply(&self, request: &mut Parts) {
        // Any client can send these headers, so they affect only links and never the choice of the route.
        let from_header = |name: &str| request.headers.get(name)?.to_str().ok()?.parse::<Self>().ok();
        let mounted = from_header(MountPath::HEADER);
        if self.0.is_empty() {
            if let Some(prefix) = mounted.or_else(|| from_header(FORWARDED_PREFIX)) {
                prefix.record_public_path(request);
            }
            return;
        }
        if let Some(uri) = self.strip(&request.uri) {
            request.uri = uri;
        }
        mounted.as_ref().unwrap_or(self).record_public_path(request);
    }

    fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(&self.0)?;
        match rest.chars().next() {
            Some('/') => rest.parse().ok(),
            Some('?') | None => format!("/{rest}").parse().ok(),
            Some(_) => None,
        }
    }

    fn record_public_path(&self, request: &mut Parts) {
        let path = request.uri.path_and_query().map_or("/", |path| path.as_str());
        if let Ok(uri) = format!("{self}{path}").parse() {
            request.extensions.insert(OriginalUri(uri));
        }
    }
}

/// The part of a request's public path that precedes the route. It is empty at the root.
#[doc(hidden)]
pub struct MountPath(pub String);

impl MountPath {
    /// The header in which a machine's console on localhost names its path. It overrides the server's own prefix.
    pub const HEADER: &str = "dml-mount-path";

    pub fn of(uri: &Uri, extensions: &Extensions) -> Self {
        let public = extensions.get::<OriginalUri>().map_or(uri.path(), |OriginalUri(public)| public.path());
        // A nested router sees `/` for both `/dml` and `/dml/`.
        Self(public.strip_suffix(uri.path()).unwrap_or(public).into())
    }

    /// Prepends this path to the `Location` of a created resource, if that is absolute. The console's redirects already have it.
    pub fn prepend_to_location(&self, response: &mut Response) {
        if !self.0.is_empty()
            && response.status().is_success()
            && let Some(location) = response.headers_mut().get_mut(header::LOCATION)
            && location.as_bytes().starts_with(b"/")
            && let Ok(public) = HeaderValue::from_bytes(&[self.0.as_bytes(), location.as_bytes()].concat())
        {
            *location = public;
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for MountPath {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri, &parts.extensions))
    }
}
