//! The owner of a token.

use std::ops::Deref;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A token, or a request to create one, with its owner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct WithOwner<T> {
    /// The token or the request.
    #[serde(flatten)]
    pub token: T,
    /// The owner of the files and registered models that the token creates. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl<T> WithOwner<T> {
    /// Adds an owner.
    pub fn new(token: T, owner: Option<String>) -> Self {
        Self { token, owner }
    }
}

impl<T> Deref for WithOwner<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.token
    }
}
