//! Users and their credentials.

pub mod authentication;
pub(crate) mod credential_cache;
mod login;
pub(crate) mod requester;
mod revocations;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;

use crate::Services;

/// Issues access tokens, signs users in, and revokes certificates.
pub struct Credentials<'a>(&'a Services);

impl Services {
    /// Returns the service for tokens and revocations.
    pub fn credentials(&self) -> Credentials<'_> {
        Credentials(self)
    }
}
