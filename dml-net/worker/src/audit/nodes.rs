//! Moves the events of the db nodes into the trail. Several workers may do so at once.

use std::time::Duration;

use dml_net_protocol::{
    audit::NodeEvent,
    view::{AuditEvent, AuditOutcome},
};
use tokio::time::sleep;

use super::{AuditTrail, rows};

const COLLECTION_INTERVAL: Duration = Duration::from_secs(60);

impl AuditTrail {
    /// Never completes.
    pub(crate) async fn follow_node_events(&self) {
        loop {
            sleep(COLLECTION_INTERVAL).await;
            self.collect_node_events().await;
        }
    }

    pub(super) async fn collect_node_events(&self) {
        // Only clusters with certificates have such events.
        if !self.is_guarded {
            return;
        }
        let events = self.link.node_events(Vec::new()).await;
        if events.is_empty() {
            return;
        }
        let ids: Vec<i64> = events.iter().map(|event| event.id).collect();
        // Every worker gives an event the same position, so it is read once.
        let row = |event: NodeEvent| ([event.time_ms, event.id, 0], rows::encode(&describe(event)));
        let rows: Vec<_> = events.into_iter().map(row).collect();
        if let Err(error) = self.streams.insert(&self.stream, rows).await {
            tracing::warn!(%error, "cannot store the audit events of the db nodes, which keep them");
            return;
        }
        self.link.node_events(ids).await;
    }
}

fn describe(event: NodeEvent) -> AuditEvent {
    AuditEvent {
        user: event.node.clone(),
        credential: event.credential,
        address: event.address.map(|address| address.to_string()),
        via: "node".into(),
        action: event.action,
        resource: event.node,
        outcome: AuditOutcome::of_status(event.status),
        status: Some(event.status),
        code: event.code,
        count: event.count,
        ..AuditEvent::default()
    }
}
