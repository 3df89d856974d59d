//! The counters and histograms of a db node's runtime.

use std::sync::Arc;

use crate::telemetry::metrics::{Counter, Histogram, RequestMetrics};

/// What is measured outside the brain.
#[derive(Debug, Default)]
pub(super) struct DbMetrics {
    pub(super) requests: Arc<RequestMetrics>,
    /// How long it took to make records durable, and blobs.
    pub(super) records: Histogram,
    pub(super) blobs: Histogram,
    pub(super) messages_sent: Counter,
    pub(super) messages_lost: Counter,
    pub(super) messages_unknown: Counter,
}
