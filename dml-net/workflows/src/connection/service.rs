//! A connection to an HTTP service, which is everything below a base URL.

use dml_net_transport::external::RootCertificates;
use hyper::HeaderMap;
use url::Url;

use super::{
    ConnectionsError,
    relative_path::{check_path, strip_base},
};

/// The address and the credentials of a service.
pub(crate) struct Service {
    /// The base URL, without a user or a password. It may be a secret, so messages never quote it.
    pub(super) base: Url,
    /// The headers of every request.
    pub(crate) headers: HeaderMap,
    pub(crate) roots: RootCertificates,
}

impl Service {
    /// Returns the URL for a step's percent-encoded path, with further query parameters.
    pub(crate) fn url(&self, path: &str, parameters: &[(String, String)]) -> Result<Url, ConnectionsError> {
        check_path(path).map_err(ConnectionsError)?;
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let mut url = self.base.clone();
        if !path.is_empty() {
            url.set_path(&format!("{}/{}", self.base_path(), path.trim_start_matches('/')));
        }
        let inline = url::form_urlencoded::parse(query.as_bytes()).into_owned();
        for (name, value) in inline.chain(parameters.iter().cloned()) {
            match self.base.query_pairs().find(|(fixed, _)| *fixed == name) {
                None => drop(url.query_pairs_mut().append_pair(&name, &value)),
                // A redirect may repeat the connection's parameters.
                Some((_, fixed)) if fixed == value => {}
                Some(_) => {
                    let why = format!("the connection sets the query parameter '{name}', so a step cannot");
                    return Err(ConnectionsError(why));
                }
            }
        }
        Ok(url)
    }

    /// Returns the rest of a URL that starts with the base URL, including its query.
    pub(crate) fn relative_path(&self, url: &str) -> Option<String> {
        let url = Url::parse(url).ok()?;
        if url.scheme() != self.base.scheme() || url.authority() != self.base.authority() {
            return None;
        }
        let path = strip_base(url.path(), self.base_path())?;
        Some(url.query().map_or_else(|| path.into(), |query| format!("{path}?{query}")))
    }

    fn base_path(&self) -> &str {
        self.base.path().trim_end_matches('/')
    }
}
