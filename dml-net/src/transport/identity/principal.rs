//! Whom a certificate makes its holder.

use std::{fmt, str::FromStr};

use dml_core::NodeId;

use super::IdentityError;
use crate::protocol::random::random;

/// Whom a certificate makes its holder. Each has a name of its own, by which its certificate can be revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// The db node of this name.
    Db(NodeId),
    /// A worker.
    Worker(PrincipalId),
    /// Somebody who may do everything that users can.
    Admin(PrincipalId),
}

/// What tells a worker or an administrator from others: a random number of 48 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrincipalId(u64);

impl PrincipalId {
    fn random() -> Self {
        Self(random() & ((1 << 48) - 1))
    }
}

impl Principal {
    /// A worker that is new.
    pub fn worker() -> Self {
        Self::Worker(PrincipalId::random())
    }

    /// An administrator who is new.
    pub fn admin() -> Self {
        Self::Admin(PrincipalId::random())
    }

    /// A db node that is new.
    pub fn db() -> Self {
        Self::Db(NodeId::new(random()))
    }

    /// What it is called: the db node or the worker as `dml cluster` shows it.
    pub fn name(&self) -> String {
        match self {
            Self::Db(id) => id.to_string(),
            Self::Worker(PrincipalId(number)) => format!("worker-{number:012x}"),
            Self::Admin(PrincipalId(number)) => format!("admin-{number:012x}"),
        }
    }

    /// Who is called so.
    pub fn from_name(name: &str) -> Result<Self, IdentityError> {
        let number = |prefix| {
            let digits = name.strip_prefix(prefix).filter(|digits| digits.len() == 12)?;
            let plain = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
            u64::from_str_radix(digits, 16).ok().filter(|_| plain).map(PrincipalId)
        };
        let db = || name.parse().ok().map(Self::Db);
        let other = || number("worker-").map(Self::Worker).or_else(|| number("admin-").map(Self::Admin));
        db().or_else(other).ok_or(IdentityError::Nobody)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Result<Self, IdentityError> {
        Self::from_name(name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self {
            Self::Db(_) => "db",
            Self::Worker(_) => "worker",
            Self::Admin(_) => "admin",
        };
        write!(f, "dml:{role}/{}", self.name())
    }
}

impl FromStr for Principal {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let party = text.rsplit('/').next().map_or(Err(IdentityError::Nobody), Self::from_name)?;
        if party.to_string() == text { Ok(party) } else { Err(IdentityError::Nobody) }
    }
}
