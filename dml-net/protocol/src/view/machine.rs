//! The roles in which an invitation admits a machine.

use dml_core::{Digest, Scope, Token};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// The part that an invited machine plays in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MachineRole {
    /// It runs a db node and a worker, and has the cluster key.
    Member,
    /// It runs a worker, and has a `write` token.
    Worker,
    /// It has a `write` token.
    Client,
}

impl MachineRole {
    /// Returns the name used in messages and invitations.
    pub fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Worker => "worker",
            Self::Client => "client",
        }
    }

    /// Returns the scope of this role's invitations, which makes them single-use.
    pub fn scope(self) -> Scope {
        if self == Self::Member { Scope::Db } else { Scope::Worker }
    }

    /// Returns the token that the cluster stores for an invitation.
    ///
    /// Its digest covers the role, so the secret is valid for no other role and is not a join token.
    pub fn token(self, secret: &Secret, expires_ms: Option<u64>) -> Token {
        let secret = Digest::of(secret.reveal().as_bytes()).child(self.name());
        Token { secret, scope: self.scope(), expires_ms }
    }
}
