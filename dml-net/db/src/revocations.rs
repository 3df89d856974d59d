//! Keeps a db node's list of revoked certificates current.

use std::{sync::Weak, time::Duration};

use dml_core::{Node, node::Request};
use dml_net_transport::identity::Principal;

use crate::{Db, DbState};

/// Interval between checks for new revocations.
const REVOCATION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Copies revocations from the state machine to the TLS revocation list. Every node stores all revocation
/// records.
pub(super) async fn watch(state: Weak<DbState>) {
    loop {
        let Some(state) = state.upgrade() else { return };
        let names = |node: &Node| node.revoked().map(String::from).collect::<Vec<_>>();
        let Some(names) = state.inbox.inspect(names).await else { return };
        let added =
            state.identity.as_ref().map(|identity| identity.revoked().extend(names)).unwrap_or_default();
        // Reassign the work of revoked workers immediately.
        for worker in
            added.into_iter().filter(|name| matches!(Principal::from_name(name), Ok(Principal::Worker(_))))
        {
            state.inbox.ask(Request::Leave { worker, dead: true }).await;
        }
        drop(state);
        tokio::time::sleep(REVOCATION_POLL_INTERVAL).await;
    }
}

impl Db {
    pub(super) fn is_revoked(&self, name: &str) -> bool {
        self.state.identity.as_ref().is_some_and(|identity| identity.revoked().has(name))
    }
}
