//! The secret of a token: what its holder shows.

use std::{fmt, str::FromStr};

use base64::prelude::{BASE64_STANDARD, Engine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::crypto::{GetRandomFailed, ring::default_provider};

/// The secret of a token: `dml_` and 64 hexadecimal digits of randomness. It is written where it is meant to be seen, and
/// never in logs or errors.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(String);

/// By this secrets are known, also to programs that look for what was published by mistake.
const PREFIX: &str = "dml_";

/// How many digits follow.
const DIGITS: usize = 64;

impl Secret {
    /// A new one.
    pub(crate) fn random() -> Result<Self, GetRandomFailed> {
        let mut bytes = [0; DIGITS / 2];
        default_provider().secure_random.fill(&mut bytes)?;
        Ok(Self(bytes.iter().fold(PREFIX.into(), |text, byte| text + &format!("{byte:02x}"))))
    }

    /// The one in a header `Authorization`: `Bearer SECRET`, or as browsers send what their user gave as a password.
    pub(crate) fn from_authorization(header: &str) -> Option<Self> {
        if let Some(secret) = header.strip_prefix("Bearer ") {
            return secret.trim().parse().ok();
        }
        let both = BASE64_STANDARD.decode(header.strip_prefix("Basic ")?.trim()).ok()?;
        let (_, password) = std::str::from_utf8(&both).ok()?.split_once(':')?;
        password.parse().ok()
    }

    /// The secret itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The text is no secret of a token; what it is stays untold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a token is {PREFIX} and {DIGITS} hexadecimal digits, as `dml token add` prints it")]
pub struct ParseSecretError;

impl FromStr for Secret {
    type Err = ParseSecretError;

    fn from_str(text: &str) -> Result<Self, ParseSecretError> {
        let digits =
            text.strip_prefix(PREFIX).filter(|digits| digits.len() == DIGITS).ok_or(ParseSecretError)?;
        let plain = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        if plain { Ok(Self(text.into())) } else { Err(ParseSecretError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_shown_as_such_or_as_a_password() {
        let token = format!("dml_{}", "0a".repeat(32));
        let encoded = |text: String| format!("Basic {}", BASE64_STANDARD.encode(text));
        let good =
            [format!("Bearer {token}"), encoded(format!("alice:{token}")), encoded(format!(":{token}"))];
        for shown in &good {
            assert_eq!(
                Secret::from_authorization(shown).map(|secret| secret.reveal().to_string()),
                Some(token.clone()),
                "{shown}"
            );
        }
        let bad =
            [token.clone(), "Bearer".into(), "Basic ?".into(), encoded(token.clone()), encoded("a:b".into())];
        assert!(bad.iter().all(|shown| Secret::from_authorization(shown).is_none()));
    }

    #[test]
    fn secrets_differ_and_are_not_shown_by_accident() {
        let [a, b] = [(); 2].map(|()| Secret::random().expect("the system has randomness"));
        assert_ne!(a, b);
        assert_eq!(a.reveal().parse(), Ok(a.clone()));
        assert!(!format!("{a:?}").contains(&a.reveal()[PREFIX.len()..]));
        let long = format!("{}0", a.reveal());
        for bad in ["", "dml_", "dml_0123", &long, &a.reveal().to_uppercase(), &a.reveal()[1..]] {
            assert_eq!(bad.parse::<Secret>(), Err(ParseSecretError), "{bad}");
        }
    }
}
