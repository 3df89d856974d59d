//! Signing in through an identity provider, and the user behind a request.

use dml_core::Scope;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// A user as the cluster sees them.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UserView {
    /// The name at the identity provider, the label of the token or the name of the certificate.
    pub name: String,
    /// The owner for which the user acts.
    pub owner: String,
    /// The user's permissions.
    pub scope: Scope,
    /// The other owners for which the user's groups let them act.
    pub other_owners: Vec<String>,
}

/// A sign-in that waits for the user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LoginView {
    /// The page to open in a browser. It shows a code once the user has signed in.
    pub url: String,
    /// The secret to send with that code.
    pub verifier: Secret,
}

/// A request to finish a sign-in.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewSession {
    /// The secret from the start of the sign-in.
    pub verifier: Secret,
    /// The code that the browser showed.
    pub code: String,
    /// The owner to act for. Defaults to that of the first of the user's groups in the cluster's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl NewSession {
    /// Creates a request for the user's default owner.
    pub fn new(verifier: Secret, code: impl Into<String>) -> Self {
        Self { verifier, code: code.into(), owner: None }
    }
}

/// The result of a sign-in.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SessionView {
    /// The bearer token for further requests.
    pub token: Secret,
    /// The end of the session, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The user.
    pub user: UserView,
}
