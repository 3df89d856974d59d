//! Tokens with their owners.

use std::ops::Deref;

use dml_compute::plan::internal::object_or_array;
use dml_core::{Note, Scope};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::{MachineRole, NewToken, TokenView};

/// A request to create a token.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "NewToken", deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenRequest {
    /// A human-readable label for the token's owner or purpose.
    pub label: String,
    /// The permissions that the token grants.
    pub scope: Scope,
    /// The lifetime, such as `30d`, `12h`, `90m` or `60s`. By default, the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
    /// The owner of what the token creates. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Limits the token to online requests to these deployments of its owner, at most 100. The scope must be `read`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<String>,
    /// Makes the secret that of a single-use invitation for this role. The scope must be `db` for a member, and
    /// otherwise `worker`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<MachineRole>,
}

impl TokenRequest {
    /// Creates a request for a token that has the default owner and never expires.
    pub fn new(label: impl Into<String>, scope: Scope) -> Self {
        let label = label.into();
        Self { label, scope, expires_in: None, owner: None, deployments: Vec::new(), invitation: None }
    }
}

impl From<NewToken> for TokenRequest {
    fn from(new: NewToken) -> Self {
        Self { expires_in: new.expires_in, ..Self::new(new.label, new.scope) }
    }
}

impl<'de> Deserialize<'de> for TokenRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Fields {
            owner: Option<String>,
            label: String,
            scope: Scope,
            expires_in: Option<String>,
            #[serde(default, deserialize_with = "not_empty")]
            deployments: Vec<String>,
            invitation: Option<MachineRole>,
        }
        object_or_array::<NewToken, _, _, _>(deserializer, "NewToken", |fields| {
            let Fields { owner, label, scope, expires_in, deployments, invitation } = fields;
            Self { label, scope, expires_in, owner, deployments, invitation }
        })
    }
}

/// Rejects an empty list of deployments, whose sender does not expect a token that can read everything.
fn not_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let names = Vec::<String>::deserialize(deserializer)?;
    if names.is_empty() {
        return Err(serde::de::Error::custom("name at least one deployment, or omit the field"));
    }
    Ok(names)
}

/// A token with its owner.
// The parameter serves only the deprecated alias.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct TokenDetails<T = TokenView> {
    /// The token.
    #[serde(flatten)]
    pub token: T,
    /// The owner of what the token creates. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Warnings about a token that has just been created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
    /// The only deployments that the token can query, if it is a deployment token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<String>,
}

impl<T> TokenDetails<T> {
    /// Adds an owner.
    pub fn new(token: T, owner: Option<String>) -> Self {
        Self { token, deployments: Vec::new(), owner, notes: Vec::new() }
    }
}

impl<T> Deref for TokenDetails<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.token
    }
}
