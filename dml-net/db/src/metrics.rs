//! The counters and histograms of a db node's runtime.

use std::sync::Arc;

use dml_net_transport::telemetry::metrics::{Counter, DurationHistogram, RequestMetrics};

/// Metrics that are recorded outside the state machine.
#[derive(Debug, Default)]
pub(super) struct DbMetrics {
    pub(super) requests: Arc<RequestMetrics>,
    /// Time to make a batch of records durable.
    pub(super) records: DurationHistogram,
    /// Time to make a blob durable.
    pub(super) blobs: DurationHistogram,
    pub(super) messages_sent: Counter,
    pub(super) messages_lost: Counter,
    pub(super) messages_unknown: Counter,
}
