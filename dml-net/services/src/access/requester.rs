//! The principal on whose behalf a service is called.

use std::borrow::Cow;

use dml_core::{
    ErrorCode, Scope,
    ledger::{Actor, DEFAULT_OWNER, Key, Namespace},
};
use dml_net_protocol::problem::Problem;

/// A user and what they may do.
#[derive(Debug, Clone)]
pub struct Requester {
    /// The user as the ledger records them.
    pub actor: Actor,
    /// The highest scope that the user has.
    pub scope: Scope,
    /// The public name of what the user presented: `token:ID`, `certificate:NAME` or `oidc:SUBJECT`.
    pub credential: Option<String>,
    /// Set for a deployment token, which may query these deployments of its owner and nothing else.
    pub(super) deployments: Option<Vec<String>>,
}

impl Requester {
    /// Creates a user of `owner`, or of the default owner.
    pub fn new(owner: Option<&str>, name: impl Into<String>, scope: Scope) -> Self {
        Self::for_actor(Actor::new(owner.unwrap_or(DEFAULT_OWNER), name, scope == Scope::Admin), scope)
    }

    /// Creates a user who acts as `actor`.
    pub fn for_actor(actor: Actor, scope: Scope) -> Self {
        Self { actor, scope, credential: None, deployments: None }
    }

    /// Creates a user who has not authenticated.
    pub fn anonymous(scope: Scope) -> Self {
        Self::new(None, "anonymous", scope)
    }

    /// Fails if the user's scope does not include `needed`. It always fails for a deployment token, so a service
    /// refuses those unless it opts in.
    pub fn require(&self, needed: Scope) -> Result<(), Problem> {
        if let Some(deployments) = &self.deployments {
            return Err(beyond_deployments(deployments));
        }
        if self.scope >= needed {
            return Ok(());
        }
        let granted = self.scope.name();
        let needed = needed.name();
        let detail = match self.is_single_sign_on() {
            true => format!(
                "your groups grant scope {granted} for the owner {}, but the request requires {needed}: ask an \
                 administrator to add you to another group",
                self.actor.owner
            ),
            false => format!(
                "this token has scope {granted}, but the request requires {needed}: ask an administrator for \
                 another token (`dml token add --scope {needed}`)"
            ),
        };
        Err(Problem::of(ErrorCode::OutOfScope, detail))
    }

    /// Fails unless the user may use the online protocols, with at least some deployments.
    pub fn require_online(&self) -> Result<(), Problem> {
        if self.deployments.is_some() { Ok(()) } else { self.require(Scope::Read) }
    }

    /// Returns the user to authorize for a query to the deployment `[OWNER:]NAME`, and for nothing else.
    pub(crate) fn for_deployment(&self, name: &str) -> Result<Cow<'_, Self>, Problem> {
        let Some(deployments) = &self.deployments else { return Ok(Cow::Borrowed(self)) };
        let owner = self.actor.owner.as_str();
        let key = Key::parse(Namespace::Deployment, name, owner);
        if !key.is_ok_and(|key| key.owner() == owner && deployments.iter().any(|name| name == key.name())) {
            return Err(beyond_deployments(deployments));
        }
        let reader = Self::for_actor(self.actor.clone(), Scope::Read);
        Ok(Cow::Owned(Self { credential: self.credential.clone(), ..reader }))
    }

    fn is_single_sign_on(&self) -> bool {
        self.credential.as_ref().is_some_and(|credential| credential.starts_with("oidc:"))
    }
}

fn beyond_deployments(deployments: &[String]) -> Problem {
    let detail = format!(
        "this token can only send online requests to these deployments: {}. For anything else, ask an \
         administrator for another token",
        deployments.join(", ")
    );
    Problem::of(ErrorCode::OutOfScope, detail)
}
