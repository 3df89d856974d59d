//! Users and their credentials.

pub(crate) mod authentication;
pub(crate) mod credential_cache;
pub(crate) mod requester;
mod revocations;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;

use super::Services;

/// Issues access tokens, and revokes certificates.
pub(crate) struct Credentials<'a>(&'a Services);

impl Services {
    /// Returns the service for tokens and revocations.
    pub(crate) fn credentials(&self) -> Credentials<'_> {
        Credentials(self)
    }
}
