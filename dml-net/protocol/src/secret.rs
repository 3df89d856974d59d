//! Token secrets, which clients present to authenticate.

use std::{fmt, str::FromStr};

use base64::prelude::{BASE64_STANDARD, Engine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::crypto::{GetRandomFailed, ring::default_provider};

/// A token secret: `dml_` followed by 64 random hexadecimal digits, or a token of the cluster's identity provider. It
/// never appears in logs or errors.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(String);

/// The prefix that identifies a secret, including to secret scanners.
const PREFIX: &str = "dml_";

/// Number of hexadecimal digits after the prefix.
const DIGITS: usize = 64;

/// The start of a deployment token, which leaves 192 random bits. Any client can send it, since it has the usual format.
const DEPLOYMENT_PREFIX: &str = "dml_dddddddddddddddd";

/// The start of the token of a step, by which clients keep it from other clusters.
const STEP_PREFIX: &str = "dml_eeeeeeeeeeeeeeee";

impl Secret {
    /// The maximum length of an identity provider's token, in bytes.
    pub const MAX_BYTES: usize = 15_000;

    /// Generates a secret with a cryptographically secure RNG.
    pub fn random() -> Result<Self, GetRandomFailed> {
        let mut bytes = [0; DIGITS / 2];
        default_provider().secure_random.fill(&mut bytes)?;
        Ok(Self(bytes.iter().fold(PREFIX.into(), |text, byte| text + &format!("{byte:02x}"))))
    }

    /// Generates the secret of a deployment token.
    #[doc(hidden)]
    pub fn random_for_deployments() -> Result<Self, GetRandomFailed> {
        let Self(random) = Self::random()?;
        Ok(Self([DEPLOYMENT_PREFIX, &random[DEPLOYMENT_PREFIX.len()..]].concat()))
    }

    /// Generates the token of one attempt at a step.
    #[doc(hidden)]
    pub fn random_for_step() -> Result<Self, GetRandomFailed> {
        let Self(random) = Self::random()?;
        Ok(Self([STEP_PREFIX, &random[STEP_PREFIX.len()..]].concat()))
    }

    #[doc(hidden)]
    pub fn is_for_step(&self) -> bool {
        self.0.starts_with(STEP_PREFIX)
    }

    /// Returns the text whose digest the cluster stores, if this is a deployment token.
    ///
    /// That text is not a valid secret. A node that does not know about deployment tokens therefore finds no record
    /// for one, whatever a client sends, and cannot mistake it for an unrestricted token.
    #[doc(hidden)]
    pub fn deployment_key(&self) -> Option<String> {
        self.0.starts_with(DEPLOYMENT_PREFIX).then(|| format!("deployments:{}", self.0))
    }

    /// Returns `true` for a token of an identity provider, and `false` for one that the cluster issued.
    pub fn is_external(&self) -> bool {
        !self.0.starts_with(PREFIX)
    }

    /// Parses an `Authorization` header: either `Bearer SECRET`, or Basic authentication with the secret as the
    /// password, as browsers send it.
    pub fn from_authorization(header: &str) -> Option<Self> {
        let (scheme, value) = header.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("Bearer") {
            return value.trim().parse().ok();
        }
        let credentials =
            BASE64_STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
        let (_, password) = std::str::from_utf8(&credentials).ok()?.split_once(':')?;
        password.parse().ok()
    }

    /// Returns the secret in plain text.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The error for a string that is not a valid token secret. It omits the input, which may be sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a token is {PREFIX} followed by {DIGITS} hexadecimal digits, as printed by `dml token add`, or a JWT of up to 15,000 bytes"
)]
pub struct ParseSecretError;

impl FromStr for Secret {
    type Err = ParseSecretError;

    fn from_str(text: &str) -> Result<Self, ParseSecretError> {
        if !text.starts_with(PREFIX) {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.~+@".contains(&byte));
            let is_jwt = is_plain && text.len() <= Self::MAX_BYTES && text.split('.').count() >= 3;
            return is_jwt.then(|| Self(text.into())).ok_or(ParseSecretError);
        }
        let digits =
            text.strip_prefix(PREFIX).filter(|digits| digits.len() == DIGITS).ok_or(ParseSecretError)?;
        let is_lower_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        if is_lower_hex { Ok(Self(text.into())) } else { Err(ParseSecretError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_bearer_and_basic_authorization() {
        let token = format!("dml_{}", "0a".repeat(32));
        let encoded = |text: String| format!("Basic {}", BASE64_STANDARD.encode(text));
        let valid = [
            format!("Bearer {token}"),
            format!("bearer {token}"),
            encoded(format!("alice:{token}")),
            encoded(format!(":{token}")),
        ];
        for header in &valid {
            assert_eq!(
                Secret::from_authorization(header).map(|secret| secret.reveal().to_string()),
                Some(token.clone()),
                "{header}"
            );
        }
        let invalid =
            [token.clone(), "Bearer".into(), "Basic ?".into(), encoded(token.clone()), encoded("a:b".into())];
        assert!(invalid.iter().all(|header| Secret::from_authorization(header).is_none()));
    }

    #[test]
    fn the_stored_key_of_a_deployment_token_is_stable_and_cannot_be_presented() {
        let text = format!("dml_{}{}", "d".repeat(16), "0".repeat(48));
        let key = text.parse::<Secret>().unwrap().deployment_key().unwrap();
        assert_eq!(key, format!("deployments:{text}"));
        assert_eq!(key.parse::<Secret>(), Err(ParseSecretError));
        assert_eq!(Secret::random().unwrap().deployment_key(), None);
    }

    #[test]
    fn secrets_are_unique_redacted_and_validated() {
        let [a, b] = [(); 2].map(|()| Secret::random().expect("the system RNG is available"));
        assert_ne!(a, b);
        assert_eq!(a.reveal().parse(), Ok(a.clone()));
        assert!(!format!("{a:?}").contains(&a.reveal()[PREFIX.len()..]));
        let long = format!("{}0", a.reveal());
        for invalid in ["", "dml_", "dml_0123", &long, &a.reveal().to_uppercase(), &a.reveal()[1..]] {
            assert_eq!(invalid.parse::<Secret>(), Err(ParseSecretError), "{invalid}");
        }
    }
}
