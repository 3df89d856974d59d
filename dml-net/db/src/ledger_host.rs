//! The ledger's access to the node's store and state machine.

use std::sync::Arc;

use async_trait::async_trait;
use dml_core::{
    Digest, NodeId,
    ledger::Stamp,
    node::{Node, Request},
};
use dml_store::{Store, StoreError};

use crate::{
    disk_health::DiskHealth,
    ledger::{ContentHost, RecordStore, RecordWrite},
    metrics::DbMetrics,
    runtime::{self, Inbox},
};

/// The node's store, with the same handling of a full or hung disk as the state machine's writes have.
pub(super) struct MonitoredStore {
    pub(super) store: Arc<dyn Store>,
    pub(super) metrics: Arc<DbMetrics>,
    pub(super) disk_health: DiskHealth,
}

#[async_trait]
impl RecordStore for MonitoredStore {
    async fn commit(&self, batch: Vec<RecordWrite>) -> Result<(), StoreError> {
        runtime::commit(self.store.clone(), Arc::new(batch), self.metrics.clone(), self.disk_health.clone())
            .await
    }

    async fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
        let store = self.store.clone();
        crate::unwrap_join(tokio::task::spawn_blocking(move || store.records()).await).await
    }
}

#[async_trait]
impl ContentHost for Inbox {
    async fn is_writable(&self) -> bool {
        self.inspect(|node| !node.is_excused()).await.unwrap_or(false)
    }

    async fn is_isolated(&self) -> bool {
        self.inspect(Node::is_isolated).await.unwrap_or(false)
    }

    async fn replaced_members(&self) -> Vec<NodeId> {
        self.inspect(Node::replaced_members).await.unwrap_or_default()
    }

    async fn owned_contents(&self) -> Vec<(Digest, Stamp)> {
        self.inspect(|node| node.owned_contents().collect()).await.unwrap_or_default()
    }

    async fn delete(&self, id: Digest) {
        // A refusal leaves the record for the next scan.
        self.ask(Request::Delete { id, name: None }).await;
    }
}
