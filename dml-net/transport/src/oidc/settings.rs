//! The file of settings for an identity provider.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use dml_core::{Scope, ledger::check_owner};
use dml_net_protocol::format::parse_duration;
use hyper::Uri;
use serde::{Deserialize, Deserializer, de::Error};

use super::MAX_SETTINGS_BYTES;
use crate::{
    external::{Network, RootCertificates, read_text_file},
    proxy::{Proxies, is_loopback},
};

const MAX_SESSION_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// The audiences that Keycloak and Okta give to the tokens of all applications.
const SHARED_AUDIENCES: [&str; 2] = ["account", "api://default"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) issuer: String,
    pub(super) client_id: String,
    client_secret_file: Option<PathBuf>,
    pub(super) console_url: String,
    /// Accepted in bearer tokens, in addition to the client ID.
    #[serde(default)]
    pub(super) audiences: Vec<String>,
    /// The other applications whose bearer tokens are accepted.
    #[serde(default)]
    pub(super) clients: Vec<String>,
    /// Requested in addition to `openid`.
    #[serde(default = "default_scopes")]
    pub(super) scopes: Vec<String>,
    #[serde(default = "default_groups_claim")]
    pub(super) groups_claim: String,
    pub(super) name_claim: Option<String>,
    #[serde(default = "default_lifetime", deserialize_with = "lifetime")]
    pub(super) session_lifetime: Duration,
    ca: Option<PathBuf>,
    pub(super) groups: Vec<GroupRule>,
}

/// What the members of a group may do.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupRule {
    pub(super) name: String,
    pub(super) owner: String,
    pub(super) scope: Scope,
}

impl Settings {
    /// Parses and validates a file. Its paths are relative to `directory`.
    pub(super) fn parse(text: &str, directory: &Path) -> Result<Self, String> {
        let mut settings: Self = toml::from_str(text).map_err(|error| {
            // The error's own display quotes the line, into which a secret may have been pasted.
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!("line {}: {}", before.split('\n').count(), error.message())
        })?;
        for (field, url) in [("issuer", &settings.issuer), ("console_url", &settings.console_url)] {
            if !is_secure(url) || url.contains(['?', '#']) {
                return Err(format!(
                    "{field} must be an https:// URL without a query; http:// is only for loopback"
                ));
            }
        }
        if settings.client_id.is_empty() {
            return Err("client_id is empty: register the cluster as a client of the provider".into());
        }
        if let Some(audience) = settings.open_audiences().find(|audience| SHARED_AUDIENCES.contains(audience))
        {
            return Err(format!(
                "every application of the provider gets the audience '{audience}', and could act as its users here: \
                 list the applications to accept in `clients`"
            ));
        }
        if settings.groups.is_empty() {
            return Err("nobody could sign in: add [[groups]] with a name, an owner and a scope".into());
        }
        for GroupRule { name, owner, scope } in &settings.groups {
            check_owner(owner).map_err(|error| format!("group '{name}': {error}"))?;
            if scope.is_join() {
                return Err(format!("group '{name}': the scope must be read, write or admin"));
            }
        }
        for path in settings.client_secret_file.iter_mut().chain(&mut settings.ca) {
            *path = directory.join(path.as_path());
        }
        Ok(settings)
    }

    /// Returns the audiences with which the token of any application is accepted.
    pub(super) fn open_audiences(&self) -> impl Iterator<Item = &str> {
        let audiences = self.audiences.iter().map(String::as_str);
        audiences.filter(|audience| self.clients.is_empty() && *audience != self.client_id)
    }

    /// Reads the client secret. Doing that for each sign-in lets it be rotated, and be absent on db nodes.
    pub(super) fn client_secret(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.client_secret_file else { return Ok(None) };
        Ok(Some(read_text_file(file, MAX_SETTINGS_BYTES)?.trim().into()))
    }

    pub(super) fn network(&self) -> Result<Network, String> {
        let roots = match &self.ca {
            Some(file) => RootCertificates::from_pem(&read_text_file(file, MAX_SETTINGS_BYTES)?)
                .ok_or_else(|| format!("ca: {} is not a PEM file of certificates", file.display()))?,
            None => RootCertificates::default(),
        };
        Ok(Network { roots, proxies: Proxies::from_variables(&|name| std::env::var(name).ok())? })
    }
}

/// Returns `true` for a valid URL whose traffic others cannot read or change.
pub(super) fn is_secure(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    url.starts_with("https://") || url.starts_with("http://") && is_loopback(&uri)
}

fn default_scopes() -> Vec<String> {
    vec!["profile".into(), "email".into()]
}

fn default_groups_claim() -> String {
    "groups".into()
}

fn default_lifetime() -> Duration {
    Duration::from_secs(8 * 3600)
}

fn lifetime<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    parse_duration(&String::deserialize(deserializer)?)
        .filter(|lifetime| *lifetime <= MAX_SESSION_LIFETIME)
        .ok_or_else(|| D::Error::custom("session_lifetime must be a time of up to 30d, such as 8h"))
}
