//! Single sign-on with OpenID Connect Core 1.0.
//!
//! Nodes share no state and no key for it. A *session* is the provider's ID token together with the secret from which
//! its nonce was derived. Any node can verify both, and an ID token that leaks is not a session.

mod crypto;
mod discovery;
mod login;
mod settings;
#[cfg(test)]
mod tests;
mod verification;

use std::{fmt, path::Path, sync::Arc};

use self::{discovery::Remote, settings::Settings};
#[doc(hidden)]
pub use self::{
    login::{TERMINAL_STATE, login_state},
    verification::{Account, with_owner},
};
use crate::external::read_text_file;

const MAX_SETTINGS_BYTES: u64 = 1 << 20;

/// An identity provider, and the rules that map its groups to owners and scopes. Cloning it is cheap.
#[derive(Clone)]
pub struct IdentityProvider {
    settings: Arc<Settings>,
    remote: Arc<Remote>,
}

/// The error for invalid settings of an [`IdentityProvider`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct OidcSettingsError(String);

impl IdentityProvider {
    /// Reads a TOML file of settings, and starts to follow the provider's keys. Call it within a tokio runtime. It
    /// succeeds even if the provider is down.
    ///
    /// It installs a `CryptoProvider` for the crate `jsonwebtoken`, which can only verify, unless the process has one.
    pub fn load(file: &Path) -> Result<Self, OidcSettingsError> {
        let text = read_text_file(file, MAX_SETTINGS_BYTES).map_err(OidcSettingsError)?;
        let invalid = |why: String| OidcSettingsError(format!("{}: {why}", file.display()));
        let settings = Settings::parse(&text, file.parent().unwrap_or(Path::new(""))).map_err(invalid)?;
        let remote = Remote::start(settings.issuer.clone(), settings.network().map_err(invalid)?);
        crypto::install();
        let provider = Self { settings: Arc::new(settings), remote };
        if let Some(warning) = provider.warning() {
            tracing::warn!("{warning}");
        }
        Ok(provider)
    }

    /// Returns a warning if the settings may admit more applications than intended.
    #[doc(hidden)]
    pub fn warning(&self) -> Option<String> {
        let audience = self.settings.open_audiences().next()?;
        Some(format!(
            "any application that gets a token for the audience '{audience}' can act as its users here: list the \
             applications to accept in `clients` of the --oidc file"
        ))
    }

    /// Returns `true` if the members of some group act for this owner.
    #[doc(hidden)]
    pub fn has_owner(&self, owner: &str) -> bool {
        self.settings.groups.iter().any(|group| group.owner == owner)
    }

    /// Returns the address at which users open the console, without a trailing slash.
    pub fn console_url(&self) -> &str {
        self.settings.console_url.trim_end_matches('/')
    }
}

impl fmt::Debug for IdentityProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IdentityProvider").field(&self.settings.issuer).finish()
    }
}
