//! The list of revoked certificates.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError, RwLock},
};

use axum::response::{IntoResponse, Response};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::{Principal, machines::SharedMachines};

/// The names of the principals whose certificates this process knows to be revoked. The list only grows.
#[derive(Clone, Default)]
pub struct RevocationList(Arc<RwLock<BTreeSet<String>>>, SharedMachines);

impl RevocationList {
    /// Returns the list of machines, which refuses certificates by their keys.
    #[doc(hidden)]
    pub fn machines(&self) -> &SharedMachines {
        &self.1
    }

    /// Adds names to the list, and returns those that are new.
    #[doc(hidden)]
    pub fn extend(&self, names: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut added: Vec<String> = names.into_iter().filter(|name| !self.has(name)).collect();
        added.retain(|name| self.0.write().unwrap_or_else(PoisonError::into_inner).insert(name.clone()));
        for name in &added {
            tracing::warn!(%name, "certificate revoked; rejecting its holder");
        }
        added
    }

    /// Returns true if the certificate of the named principal was revoked.
    #[doc(hidden)]
    pub fn has(&self, name: &str) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// Returns all revoked names.
    #[doc(hidden)]
    pub fn names(&self) -> Vec<String> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Returns true unless the principal's certificate was revoked. Anonymous callers are allowed.
    #[doc(hidden)]
    pub fn allows(&self, principal: Option<Principal>) -> bool {
        principal.is_none_or(|principal| !self.has(&principal.name()))
    }
}

/// Returns the error response for a caller whose certificate was revoked.
#[doc(hidden)]
pub fn revoked_response(principal: Option<Principal>) -> Response {
    let who = principal.map_or_else(|| "an anonymous caller".into(), |principal| principal.name());
    let detail = format!("the certificate of {who} was revoked: ask an administrator for another one");
    Problem::of(ErrorCode::Revoked, detail).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_is_permanent() {
        let revoked = RevocationList::default();
        let principal = Principal::worker();
        assert!(revoked.allows(Some(principal)) && revoked.allows(None));
        let added = revoked.clone().extend([principal.name(), principal.name()]);
        assert_eq!(added, [principal.name()]);
        assert!(!revoked.allows(Some(principal)), "clones share the list");
        assert!(revoked.extend([principal.name()]).is_empty());
        assert!(
            !revoked.allows(Some(principal))
                && revoked.allows(Some(Principal::worker()))
                && revoked.allows(None)
        );
    }
}
