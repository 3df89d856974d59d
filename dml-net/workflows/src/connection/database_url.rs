//! Splits a database URL into named parameters, as libpq does.
//!
//! The `url` crate refuses several hosts or none, and the drivers' URL parsers refuse the usual TLS parameters.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::relative_path::decode;

/// The parameters that have not been read yet, in the URL's order.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Parses what follows `://`. The parts before the query become `user`, `password`, `host`, `port` and `dbname`.
    pub(super) fn parse(url: &str) -> Option<Self> {
        if url.contains('#') {
            return None;
        }
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        let (authority, path) = base.split_once('/').unwrap_or((base, ""));
        let (account, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = account.split_once(':').unwrap_or((account, ""));
        let servers = servers.split(',').map(split_port).collect::<Option<Vec<_>>>()?;
        let (hosts, ports): (Vec<_>, Vec<_>) = servers.into_iter().unzip();
        let hosts = hosts.join(",");
        let ports = ports.join(",");
        let mut pairs = vec![
            ("user", user),
            ("password", password),
            ("host", hosts.as_str()),
            ("port", ports.as_str()),
            ("dbname", path.trim_start_matches('/')),
        ];
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            pairs.push(pair.split_once('=')?);
        }
        pairs.retain(|(_, value)| !value.is_empty());
        Some(Self(pairs.into_iter().map(|(name, value)| (decode(name), decode(value))).collect()))
    }

    /// Removes a parameter in all its spellings, and returns its last value.
    pub(super) fn take(&mut self, spellings: &[&str]) -> Option<String> {
        let taken = self.0.extract_if(.., |(name, _)| spellings.contains(&name.as_str()));
        taken.last().map(|(_, value)| value)
    }

    pub(super) fn remaining(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Splits `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`. A missing port is empty.
fn split_port(server: &str) -> Option<(&str, &str)> {
    let (host, port) = server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, ""));
    (port.is_empty() || port.parse::<u16>().is_ok()).then_some((host.trim_matches(['[', ']']), port))
}

/// Returns `NAME=VALUE&` for the query of a URL that a driver parses.
pub(super) fn query_pair(name: &str, value: &str) -> String {
    format!(
        "{}={}&",
        utf8_percent_encode(name, NON_ALPHANUMERIC),
        utf8_percent_encode(value, NON_ALPHANUMERIC)
    )
}

/// Returns the error for a parameter. It omits the value, which may be a secret.
pub(super) fn unsupported(name: &str) -> String {
    format!("the parameter '{name}' in url, or its value, is not supported: correct or remove it")
}
