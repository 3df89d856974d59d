//! The secrets in the URLs of servers on this machine.

use dml_core::Digest;
use dml_net::transport::identity::Secret;

use crate::cli::error::CliError;

/// Returns 128 random bits in hexadecimal.
pub(crate) fn random_digits() -> Result<String, CliError> {
    let secret = Secret::random()
        .map_err(|_| CliError::failed("the system's random number generator is unavailable"))?;
    let text = secret.reveal();
    Ok(text[text.len() - 32..].into())
}

/// Compares digests, so that the time taken reveals nothing about the secret.
pub(crate) fn is_same(given: &str, secret: &str) -> bool {
    Digest::of(given.as_bytes()) == Digest::of(secret.as_bytes())
}
