//! Users and their credentials.

pub(crate) mod authentication;
pub(crate) mod credential_cache;
pub(crate) mod requester;
pub(crate) mod revocations;
pub(crate) mod tokens;
