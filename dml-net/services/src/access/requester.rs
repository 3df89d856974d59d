//! The principal on whose behalf a service is called.

use std::borrow::Cow;

use dml_core::{
    ErrorCode, Scope,
    ledger::{Actor, DEFAULT_OWNER, Key, Namespace},
};
use dml_net_protocol::{problem::Problem, view::UserView};
use dml_net_transport::oidc::Account;

/// A user and what they may do.
#[derive(Debug, Clone)]
pub struct Requester {
    /// The user as the ledger records them.
    pub actor: Actor,
    /// The highest scope that the user has.
    pub scope: Scope,
    /// The public name of what the user presented: `token:ID`, `certificate:NAME` or `oidc:SUBJECT`.
    pub credential: Option<String>,
    pub(super) rights: Rights,
}

/// How the credential qualifies a user's scope.
#[derive(Debug, Clone)]
pub(super) enum Rights {
    /// The scope applies in full.
    Scope,
    /// Only online requests to these deployments of the owner are allowed.
    Deployments(Vec<String>),
    /// The scope comes from groups of the identity provider.
    Groups { other_owners: Vec<String> },
    /// The identity provider knows the user, but nothing is allowed, for this reason.
    Denied(String),
}

impl Requester {
    /// Creates a user of `owner`, or of the default owner.
    pub fn new(owner: Option<&str>, name: impl Into<String>, scope: Scope) -> Self {
        Self::for_actor(Actor::new(owner.unwrap_or(DEFAULT_OWNER), name, scope == Scope::Admin), scope)
    }

    /// Creates a user who acts as `actor`.
    pub fn for_actor(actor: Actor, scope: Scope) -> Self {
        Self { actor, scope, credential: None, rights: Rights::Scope }
    }

    pub(super) fn for_account(account: Account) -> Self {
        let Account { subject, name, access, .. } = account;
        let (owner, scope, rights) = match access {
            Ok(UserView { owner, scope, other_owners, .. }) => {
                (owner, scope, Rights::Groups { other_owners })
            }
            Err(reason) => (String::new(), Scope::Read, Rights::Denied(reason)),
        };
        Self { credential: Some(format!("oidc:{subject}")), rights, ..Self::new(Some(&owner), name, scope) }
    }

    /// Creates a user who has not authenticated.
    pub fn anonymous(scope: Scope) -> Self {
        Self::new(None, "anonymous", scope)
    }

    /// Fails if the user's scope does not include `needed`. It always fails for a deployment token, so a service
    /// refuses those unless it opts in.
    pub fn require(&self, needed: Scope) -> Result<(), Problem> {
        match &self.rights {
            Rights::Deployments(deployments) => return Err(beyond_deployments(deployments)),
            Rights::Denied(reason) => return Err(Problem::of(ErrorCode::OutOfScope, reason)),
            Rights::Scope | Rights::Groups { .. } => {}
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
        if matches!(self.rights, Rights::Deployments(_)) { Ok(()) } else { self.require(Scope::Read) }
    }

    /// Returns the user to authorize for a query to the deployment `[OWNER:]NAME`, and for nothing else.
    pub(crate) fn for_deployment(&self, name: &str) -> Result<Cow<'_, Self>, Problem> {
        let Rights::Deployments(deployments) = &self.rights else { return Ok(Cow::Borrowed(self)) };
        let owner = self.actor.owner.as_str();
        let key = Key::parse(Namespace::Deployment, name, owner);
        if !key.is_ok_and(|key| key.owner() == owner && deployments.iter().any(|name| name == key.name())) {
            return Err(beyond_deployments(deployments));
        }
        let reader = Self::for_actor(self.actor.clone(), Scope::Read);
        Ok(Cow::Owned(Self { credential: self.credential.clone(), ..reader }))
    }

    /// Returns `true` if the user's rights come from the identity provider.
    pub fn is_single_sign_on(&self) -> bool {
        matches!(self.rights, Rights::Groups { .. })
    }

    /// Describes the user to themselves.
    pub fn view(&self) -> UserView {
        let other_owners = match &self.rights {
            Rights::Groups { other_owners } => other_owners.clone(),
            Rights::Scope | Rights::Deployments(_) | Rights::Denied(_) => Vec::new(),
        };
        UserView {
            name: self.actor.name.clone(),
            owner: self.actor.owner.clone(),
            scope: self.scope,
            other_owners,
        }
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
