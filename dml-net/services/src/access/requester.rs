//! The principal on whose behalf a service is called.

use dml_core::{
    ErrorCode, Scope,
    ledger::{Actor, DEFAULT_OWNER},
};
use dml_net_protocol::problem::Problem;

/// A user and what they may do.
#[derive(Debug, Clone)]
pub struct Requester {
    /// The user as the ledger records them.
    pub actor: Actor,
    /// The highest scope that the user has.
    pub scope: Scope,
}

impl Requester {
    /// Creates a user of `owner`, or of the default owner.
    pub fn new(owner: Option<&str>, name: impl Into<String>, scope: Scope) -> Self {
        Self { actor: Actor::new(owner.unwrap_or(DEFAULT_OWNER), name, scope == Scope::Admin), scope }
    }

    /// Creates a user who has not authenticated.
    pub fn anonymous(scope: Scope) -> Self {
        Self::new(None, "anonymous", scope)
    }

    /// Fails if the user's scope does not include `needed`.
    pub fn require(&self, needed: Scope) -> Result<(), Problem> {
        if self.scope >= needed {
            return Ok(());
        }
        let granted = self.scope.name();
        let needed = needed.name();
        let detail = format!(
            "this token has scope {granted}, but the request requires {needed}: ask an administrator for \
             another token (`dml token add --scope {needed}`)"
        );
        Err(Problem::of(ErrorCode::OutOfScope, detail))
    }
}
