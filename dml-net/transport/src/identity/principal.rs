//! Principals: the db nodes, workers and administrators that certificates identify.

use std::{fmt, str::FromStr};

use dml_core::NodeId;
use dml_net_protocol::random::random;

use super::IdentityError;

/// The holder of a certificate. Each principal has a unique name, by which its certificate can be revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// The db node with this ID.
    Db(NodeId),
    /// A worker.
    Worker(PrincipalId),
    /// An administrator, who may perform every user operation.
    Admin(PrincipalId),
}

/// A random 48-bit number that identifies a worker or an administrator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrincipalId(u64);

impl PrincipalId {
    fn random() -> Self {
        Self(random() & ((1 << 48) - 1))
    }
}

impl Principal {
    /// Returns a worker with a new random ID.
    pub fn worker() -> Self {
        Self::Worker(PrincipalId::random())
    }

    /// Returns an administrator with a new random ID.
    pub fn admin() -> Self {
        Self::Admin(PrincipalId::random())
    }

    /// Returns a db node with a new random ID.
    pub fn db() -> Self {
        Self::Db(NodeId::new(random()))
    }

    /// Returns the principal's name. For a db node or a worker, it is the name that `dml cluster` shows.
    pub fn name(&self) -> String {
        match self {
            Self::Db(id) => id.to_string(),
            Self::Worker(PrincipalId(number)) => format!("worker-{number:012x}"),
            Self::Admin(PrincipalId(number)) => format!("admin-{number:012x}"),
        }
    }

    /// Parses a name returned by [`Principal::name`].
    pub fn from_name(name: &str) -> Result<Self, IdentityError> {
        let number = |prefix| {
            let digits = name.strip_prefix(prefix).filter(|digits| digits.len() == 12)?;
            let is_lowercase_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
            u64::from_str_radix(digits, 16).ok().filter(|_| is_lowercase_hex).map(PrincipalId)
        };
        let db = || name.parse().ok().map(Self::Db);
        let other = || number("worker-").map(Self::Worker).or_else(|| number("admin-").map(Self::Admin));
        db().or_else(other).ok_or(IdentityError::Nobody)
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
        let principal = text.rsplit('/').next().map_or(Err(IdentityError::Nobody), Self::from_name)?;
        if principal.to_string() == text { Ok(principal) } else { Err(IdentityError::Nobody) }
    }
}
