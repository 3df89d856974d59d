//! Reports a worker's resource usage and the spans of its work units to a db node.

use std::{collections::BTreeSet, time::Duration};

use dml_net_client::link::Link;
use dml_net_protocol::view::{NodeUsage, UnitOutcome};
use dml_net_transport::telemetry::activity::{ActivityReport, Sampler, temp_disk_space};

use crate::metrics::WorkerMetrics;

/// Interval between reports while jobs start or end on this worker. Other spans wait for the next sample.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Number of spans that are reported without waiting for a sample.
const MAX_DEFERRED_SPANS: usize = 100;

/// Pause after a failed report.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Time by which the last report may delay a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct ActivityReporter<'a> {
    pub(super) worker: &'a str,
    pub(super) link: &'a Link,
    pub(super) metrics: &'a WorkerMetrics,
}

impl ActivityReporter<'_> {
    /// Reports at regular intervals. Never returns.
    pub(super) async fn run(&self) {
        let mut sampler = Sampler::new(self.worker.into(), self.metrics.identity.clone(), temp_disk_space);
        let mut reported_jobs = BTreeSet::new();
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let usage = if sampler.is_due() { sampler.sample().await } else { None };
            if let Some(sample) = usage.as_ref().and_then(|usage| usage.samples.last()) {
                *self.metrics.disk.lock().expect("lock poisoned") = sample.disk;
            }
            let spans = self.metrics.spans.unreported(self.worker);
            let may_defer = usage.is_none()
                && spans.len() < MAX_DEFERRED_SPANS
                && spans.iter().all(|(root, span)| reported_jobs.contains(&(*root, span.role.clone())));
            let running = spans.into_iter().filter(|(_, span)| span.outcome == UnitOutcome::Running);
            let jobs: BTreeSet<_> = running.map(|(root, span)| (root, span.role)).collect();
            if may_defer && jobs == reported_jobs {
                continue;
            }
            reported_jobs = jobs;
            if !self.report(usage).await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Reports the remaining spans of a worker that is stopping.
    pub(super) async fn flush(&self) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.report(None)).await;
    }

    /// Sends a report unless it would be empty. Returns `false` if that failed.
    async fn report(&self, usage: Option<NodeUsage>) -> bool {
        let report = ActivityReport {
            worker: self.worker.into(),
            usage,
            spans: self.metrics.spans.unreported(self.worker),
        };
        if report.usage.is_none() && report.spans.is_empty() {
            return true;
        }
        let sent = self.link.report_activity(&report).await;
        match &sent {
            Ok(()) => self.metrics.spans.acknowledge(&report.spans),
            Err(error) => tracing::debug!(%error, "failed to report activity"),
        }
        sent.is_ok()
    }
}
