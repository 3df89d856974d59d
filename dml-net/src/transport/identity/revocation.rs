//! Who is not trusted any more, whatever certificate it shows.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError, RwLock},
};

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};

use super::Principal;
use crate::protocol::problem::Problem;

/// The names of those whose certificates were revoked, as far as this process has heard. It only grows.
#[derive(Clone, Default)]
pub struct RevocationList(Arc<RwLock<BTreeSet<String>>>);

impl RevocationList {
    /// Takes note of these; gives those that are news.
    pub(crate) fn extend(&self, names: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut news: Vec<String> = names.into_iter().filter(|name| !self.has(name)).collect();
        news.retain(|name| self.0.write().unwrap_or_else(PoisonError::into_inner).insert(name.clone()));
        for name in &news {
            tracing::warn!(%name, "a certificate was revoked: its holder is not heard any more");
        }
        news
    }

    /// Whether the certificate of whoever is called so was revoked.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// All of them.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    /// Whether nothing is known against somebody.
    pub(crate) fn allows(&self, party: Option<Principal>) -> bool {
        party.is_none_or(|party| !self.has(&party.name()))
    }
}

/// What somebody is told whose certificate was revoked.
pub(crate) fn revoked_response(party: Option<Principal>) -> Response {
    let who = party.map_or_else(|| "nobody".into(), |party| party.name());
    let detail = format!("the certificate of {who} was revoked: ask an administrator for another one");
    Problem::new(StatusCode::FORBIDDEN, "revoked", detail).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_revoked_stays_so() {
        let (revoked, party) = (RevocationList::default(), Principal::worker());
        assert!(revoked.allows(Some(party)) && revoked.allows(None));
        let news = revoked.clone().extend([party.name(), party.name()]);
        assert_eq!(news, [party.name()]);
        assert!(!revoked.allows(Some(party)), "clones share what they know");
        assert!(revoked.extend([party.name()]).is_empty());
        assert!(
            !revoked.allows(Some(party)) && revoked.allows(Some(Principal::worker())) && revoked.allows(None)
        );
    }
}
