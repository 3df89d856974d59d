//! Protection against cross-origin requests and DNS rebinding, and CORS for allowed origins.
//!
//! Any web page in a local browser can reach a server on this machine. The browser sends the page's `Origin`
//! and the `Host` name that it resolved. Foreign origins are rejected, and so are foreign names that resolve
//! to this machine. Clients other than browsers send no `Origin`.

use std::{net::IpAddr, str::FromStr};

use axum::{body::Body, response::Response};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use hyper::{
    HeaderMap, Method, StatusCode, Uri,
    header::{self, HeaderName, HeaderValue},
    http::request::Parts,
};

/// A web origin whose pages may use this server, such as `https://console.example.com`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    text: HeaderValue,
    host: String,
}

/// The error for an invalid origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a valid origin: use https://HOST or http://HOST:PORT, without a path")]
pub struct ParseOriginError(String);

impl FromStr for Origin {
    type Err = ParseOriginError;

    fn from_str(text: &str) -> Result<Self, ParseOriginError> {
        let invalid = || ParseOriginError(text.into());
        let uri: Uri = text.parse().map_err(|_| invalid())?;
        let plain = matches!(uri.scheme_str(), Some("http" | "https")) && !text.ends_with('/');
        let host =
            uri.host().filter(|_| plain && uri.path() == "/" && uri.query().is_none()).ok_or_else(invalid)?;
        Ok(Self { text: text.parse().map_err(|_| invalid())?, host: host.to_ascii_lowercase() })
    }
}

/// Returns true if a foreign `Host` on a connection to the local address `to` indicates DNS rebinding. Over TLS it
/// does not, because the browser has verified the name against the certificate.
pub(super) fn is_rebindable(to: IpAddr, is_tls: bool) -> bool {
    // An IPv6 listener sees IPv4 addresses in their mapped form.
    to.to_canonical().is_loopback() && !is_tls
}

/// Checks the `Host` and `Origin` of a request. Returns the matching allowed origin for a cross-origin request, and
/// `None` for any other acceptable request.
pub(super) fn check<'a>(
    allowed: &'a [Origin],
    request: &Parts,
    is_rebindable: bool,
) -> Result<Option<&'a Origin>, Problem> {
    let host = host(&request.headers);
    let name = name(host);
    let known = is_this_machine(name) || allowed.iter().any(|origin| origin.host == name);
    if is_rebindable && !host.is_empty() && !known {
        let detail = format!(
            "'{name}' is not a name of this machine: use localhost, or start with --allow-origin \
             http://{host} if it is yours"
        );
        return Err(Problem::of(ErrorCode::UnknownHost, detail));
    }
    let Some(page) = request.headers.get(header::ORIGIN) else { return Ok(None) };
    let text = page.to_str().unwrap_or_default();
    if text.split_once("://").is_some_and(|(_, server)| server.eq_ignore_ascii_case(host)) {
        return Ok(None);
    }
    let detail = || {
        format!(
            "requests from origin '{text}' are not allowed: start with --allow-origin {text} if it is yours"
        )
    };
    let refused = || Problem::of(ErrorCode::ForeignPage, detail());
    allowed.iter().find(|origin| origin.text == page).map(Some).ok_or_else(refused)
}

impl Origin {
    /// Returns the response to a CORS preflight request, or `None` for any other request.
    pub(super) fn preflight_response(&self, request: &Parts) -> Option<Response> {
        let is_preflight = request.method == Method::OPTIONS
            && request.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        is_preflight.then(|| {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            let allow = |(name, value): (HeaderName, _)| (name, HeaderValue::from_static(value));
            let allowed = [
                (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, PATCH, DELETE"),
                (
                    header::ACCESS_CONTROL_ALLOW_HEADERS,
                    "authorization, content-type, content-encoding, accept, idempotency-key, last-event-id, range, if-range, \
                     if-none-match",
                ),
                (header::ACCESS_CONTROL_MAX_AGE, "600"),
            ];
            response.headers_mut().extend(allowed.map(allow));
            self.add_cors_headers(&mut response);
            response
        })
    }

    /// Adds the CORS headers that let this origin read a response.
    pub(super) fn add_cors_headers(&self, response: &mut Response) {
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, self.text.clone());
        headers.insert(
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static(
                "content-range, dml-complete, dml-degraded, dml-model, dml-notes, dml-prediction-id, \
                 dml-version, dml-warnings, etag, link, location, retry-after, x-request-id",
            ),
        );
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
}

fn host(headers: &HeaderMap) -> &str {
    headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Returns the host without its port, such as `::1` for `[::1]:7300`.
fn name(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    }
}

/// Returns true if DNS rebinding cannot produce this name: it is an IP address or a `localhost` name.
fn is_this_machine(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.parse::<IpAddr>().is_ok() || name == "localhost" || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(origins: &[Origin], to: &str, host: &str, origin: Option<&str>) -> Result<bool, String> {
        let mut request = hyper::Request::get("/v1/nodes").header(header::HOST, host);
        if let Some(origin) = origin {
            request = request.header(header::ORIGIN, origin);
        }
        let (head, ()) = request.body(()).expect("valid headers").into_parts();
        let checked = check(origins, &head, is_rebindable(to.parse().expect("an address"), false));
        checked.map(|page| page.is_some()).map_err(|problem| problem.code)
    }

    #[test]
    fn foreign_origins_and_hosts_are_rejected() {
        let mine: Origin = "https://console.example.com".parse().expect("an origin");
        let none: &[Origin] = &[];
        let mine: &[Origin] = &[mine];
        let loopback = "127.0.0.1";
        let lan = "10.0.0.5";
        let refused = |code: &str| Err(code.to_string());
        for (origins, to, host, origin, expected) in [
            (none, loopback, "127.0.0.1:7300", None, Ok(false)),
            (none, loopback, "localhost:7300", None, Ok(false)),
            (none, loopback, "dml.localhost", None, Ok(false)),
            (none, "::1", "[::1]:7300", None, Ok(false)),
            (none, loopback, "", None, Ok(false)),
            (none, loopback, "localhost:7300", Some("http://localhost:7300"), Ok(false)),
            (none, loopback, "localhost:7300", Some("http://localhost:8080"), refused("foreign-page")),
            (none, loopback, "localhost:7300", Some("https://evil.example"), refused("foreign-page")),
            (none, loopback, "localhost:7300", Some("null"), refused("foreign-page")),
            (none, lan, "10.0.0.5:7300", Some("https://evil.example"), refused("foreign-page")),
            // DNS rebinding: a foreign name that now resolves to this machine.
            (none, loopback, "evil.example:7300", None, refused("unknown-host")),
            (none, loopback, "evil.example:7300", Some("http://evil.example:7300"), refused("unknown-host")),
            // On a network, the operator assigns the host names.
            (none, lan, "worker:7300", None, Ok(false)),
            (mine, loopback, "localhost:7300", Some("https://console.example.com"), Ok(true)),
            (mine, loopback, "console.example.com", Some("https://console.example.com"), Ok(false)),
            (
                mine,
                loopback,
                "localhost:7300",
                Some("https://console.example.com.evil"),
                refused("foreign-page"),
            ),
        ] {
            assert_eq!(code(origins, to, host, origin), expected, "{to} {host} {origin:?}");
        }
    }

    #[test]
    fn an_origin_is_only_a_scheme_host_and_port() {
        for bad in
            ["", "*", "null", "example.com", "ftp://a", "https://a/", "https://a/path", "https://a?x=1"]
        {
            assert_eq!(bad.parse::<Origin>(), Err(ParseOriginError(bad.into())), "{bad}");
        }
        assert!(["http://localhost:5173", "https://[::1]"].iter().all(|good| good.parse::<Origin>().is_ok()));
    }
}
