//! Keeps the cluster from removing a replaced node by itself while the ledger has no majority. That node's volume may
//! merely have failed to mount.

use std::{sync::Weak, time::Duration};

use dml_core::Node;

use super::check::require_quorum;
use crate::DbState;

const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn watch_ledger(state: Weak<DbState>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(state) = state.upgrade() else { return };
        let Some(replaced) = state.inbox.inspect(Node::replaced_members).await else { return };
        if !replaced.is_empty() {
            let is_stopped = require_quorum(&state.ledger.view().await).is_err();
            state.inbox.command(move |node| node.set_ledger_stopped(is_stopped)).await;
        }
    }
}
