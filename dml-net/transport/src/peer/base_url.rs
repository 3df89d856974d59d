//! Parsing the address of a node: `[SCHEME://]HOST[:PORT][/PREFIX]`.

use hyper::{
    Uri,
    http::uri::{Authority, PathAndQuery, Scheme},
};

/// The port on which a worker listens by default.
const WORKER_PORT: u16 = 7300;

/// The URL to which a request's path is appended.
#[derive(Clone)]
pub(super) struct BaseUrl {
    scheme: Scheme,
    /// The host and the port.
    pub(super) authority: Authority,
    /// The path prefix, without a trailing slash.
    prefix: String,
}

impl BaseUrl {
    pub(super) fn root(authority: Authority) -> Self {
        Self { scheme: Scheme::HTTP, authority, prefix: String::new() }
    }

    /// Returns the URL without its prefix.
    pub(super) fn origin(&self) -> Uri {
        self.with_path(PathAndQuery::from_static("/"))
    }

    /// Appends the path and the query of `relative`. Returns `None` if the result is too long for a URI.
    pub(super) fn join(&self, relative: &Uri) -> Option<Uri> {
        let mut path = relative.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        if !self.prefix.is_empty() {
            path = format!("{}{path}", self.prefix).try_into().ok()?;
        }
        Some(self.with_path(path))
    }

    fn with_path(&self, path: PathAndQuery) -> Uri {
        let uri = Uri::builder().scheme(self.scheme.clone()).authority(self.authority.clone());
        uri.path_and_query(path).build().expect("scheme, authority and path make a URI")
    }
}

/// A parsed address.
pub(super) struct Address {
    /// The address as given, with its scheme.
    pub(super) text: String,
    pub(super) base: BaseUrl,
    /// The same URL on the scheme's standard port, if the address has a scheme but no port.
    pub(super) fallback: Option<BaseUrl>,
}

/// Parses an address. Returns `None` if it is invalid, or has another scheme or a query.
pub(super) fn parse(address: &str, scheme: Scheme) -> Option<Address> {
    let has_scheme = address.contains("://");
    let text = if has_scheme { address.to_string() } else { format!("{scheme}://{address}") };
    let uri: Uri = text.trim_end_matches('/').parse().ok()?;
    if uri.scheme() != Some(&scheme) || uri.query().is_some() {
        return None;
    }
    let authority = uri.authority()?;
    let base = BaseUrl {
        scheme: scheme.clone(),
        authority: authority.clone(),
        prefix: uri.path().trim_end_matches('/').into(),
    };
    if authority.port().is_some() {
        return Some(Address { text, base, fallback: None });
    }
    // An invalid port counts as none, and fails here.
    let on_port =
        |port: u16| Some(BaseUrl { authority: format!("{authority}:{port}").parse().ok()?, ..base.clone() });
    let standard_port = if scheme == Scheme::HTTPS { 443 } else { 80 };
    Some(Address {
        text,
        base: on_port(WORKER_PORT)?,
        fallback: on_port(standard_port).filter(|_| has_scheme),
    })
}
