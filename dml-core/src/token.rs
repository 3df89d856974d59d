//! Tokens: the secrets that authenticate users and joining nodes. The cluster stores only a secret's digest. Secrets
//! are long and random, so they cannot be recovered from it.

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// The permissions of a token. `worker` and `db` are single-use join tokens that are exchanged for a certificate. Among
/// the others, `write` includes `read`, and `admin` includes `write`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Join the cluster as a worker.
    Worker,
    /// Join the cluster as a db node.
    Db,
    /// Read all resources and request predictions.
    Read,
    /// Create and delete datasets, trainings and predictions.
    Write,
    /// Manage access.
    Admin,
}

impl Scope {
    /// Returns `true` for single-use tokens that are exchanged for a node certificate.
    pub fn is_join(self) -> bool {
        self < Self::Read
    }

    /// Returns the name used in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Db => "db",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}

/// A stored token. It is immutable and exists until it is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The digest of the secret.
    pub secret: Digest,
    /// The holder's permissions.
    pub scope: Scope,
    /// The expiry time in milliseconds since the Unix epoch, or `None` if the token never expires.
    pub expires_ms: Option<u64>,
}

impl Token {
    /// Creates a token that stores the digest of `secret`.
    pub fn new(secret: &str, scope: Scope, expires_ms: Option<u64>) -> Self {
        Self { secret: Digest::of(secret.as_bytes()), scope, expires_ms }
    }

    /// Returns the ID of the token with this secret. The ID is safe to disclose.
    pub fn id_of(secret: &str) -> Digest {
        id(Digest::of(secret.as_bytes()))
    }

    /// Returns the ID under which the token is stored.
    pub fn id(&self) -> Digest {
        id(self.secret)
    }

    /// Returns `true` if `secret` matches and the token has not expired. The comparison takes constant time.
    pub fn accepts(&self, secret: &str, now_ms: u64) -> bool {
        // `blake3::Hash` compares in constant time, unlike `Digest`.
        blake3::Hash::from_bytes(*self.secret.as_bytes()) == blake3::hash(secret.as_bytes())
            && self.expires_ms.is_none_or(|end| now_ms < end)
    }
}

fn id(secret: Digest) -> Digest {
    secret.child("token")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_accepts_its_secret_until_it_expires() {
        let token = Token::new("a secret", Scope::Read, Some(100));
        assert!(token.accepts("a secret", 99));
        assert!(!token.accepts("a secret", 100));
        assert!(!token.accepts("another", 0));
        assert!(Token { expires_ms: None, ..token.clone() }.accepts("a secret", u64::MAX));
        assert_eq!(Token::id_of("a secret"), token.id());
        assert_ne!(token.id(), token.secret, "the ID is public and must not reveal the stored digest");
        assert!(Scope::Read < Scope::Write && Scope::Write < Scope::Admin);
    }
}
