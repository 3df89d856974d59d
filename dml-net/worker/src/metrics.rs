//! A worker's Prometheus metrics.

use std::sync::{Arc, Mutex};

use dml_net_protocol::view::DiskUsage;
use dml_net_transport::{
    identity::Identity,
    memory::MemoryUse,
    telemetry::{
        activity::SpanRecorder,
        metrics::{
            Counter, DurationHistogram, MetricsPage, RequestMetrics, add_certificate_metrics,
            add_process_metrics,
        },
    },
};

use crate::WorkerState;

/// The counters and histograms of a worker's requests and work units.
#[derive(Debug, Default)]
pub struct WorkerMetrics {
    pub requests: Arc<RequestMetrics>,
    pub(super) done: Counter,
    pub(super) failed: Counter,
    pub(super) returned: Counter,
    pub(super) cancelled: Counter,
    pub(super) reused: Counter,
    pub(super) assisted: Counter,
    pub(super) backups: Counter,
    pub(super) delegated: Counter,
    /// Duration of work units, regardless of their outcome.
    pub(super) took: DurationHistogram,
    pub(super) spans: SpanRecorder,
    pub(super) identity: Option<Identity>,
    /// The latest sample of the disk for temporary files, so that a scrape never waits for that disk.
    pub(super) disk: Mutex<Option<DiskUsage>>,
}

/// Builds the response to `GET /metrics`.
pub fn page(worker: &WorkerState) -> MetricsPage {
    let mut page = MetricsPage::default();
    let metrics = &worker.metrics;
    page.counters(
        "dml_worker_pieces_total",
        "Work units by outcome; returned units are run by other workers",
        [
            ([("outcome", "done")], metrics.done.get()),
            ([("outcome", "failed")], metrics.failed.get()),
            ([("outcome", "returned")], metrics.returned.get()),
            ([("outcome", "cancelled")], metrics.cancelled.get()),
        ],
    );
    page.counter(
        "dml_worker_reused_results_total",
        "Work units that finished their job with the result of an equal one",
        metrics.reused.get(),
    );
    page.counter(
        "dml_worker_backup_units_total",
        "Work units that it started while a slower worker had them",
        metrics.backups.get(),
    );
    page.counter(
        "dml_worker_assisted_fits_total",
        "Times that it joined another worker's fit",
        metrics.assisted.get(),
    );
    page.counter(
        "dml_worker_delegated_chunks_total",
        "Chunks of its requests that other workers parsed, checked or encoded",
        metrics.delegated.get(),
    );
    page.gauge("dml_worker_disk_cache_bytes", "Size of the disk cache", worker.disk.used());
    let resources = worker.slots.resources();
    page.gauge("dml_worker_busy_slots", "Slots in use by work units", resources.busy.into());
    page.gauge(
        "dml_worker_suspended_units",
        "Work units that wait while others use their slots",
        resources.suspended.into(),
    );
    page.gauge("dml_worker_memory_bytes", "Memory available to work units", resources.memory);
    page.gauge(
        "dml_worker_reserved_memory_bytes",
        "Memory reserved by work units",
        resources.memory - resources.free_memory,
    );
    let memory = &worker.memory;
    page.gauge(
        "dml_worker_memory_budget_bytes",
        "Memory that all work and requests share",
        memory.capacity(),
    );
    page.gauges(
        "dml_worker_memory_used_bytes",
        "Reserved part of the memory budget, by use",
        MemoryUse::LABELS.map(|(purpose, label)| ([("use", label)], memory.used(purpose))),
    );
    page.gauge("dml_worker_memory_waiting", "Requests and work that wait for memory", memory.waiting());
    page.counter(
        "dml_worker_memory_refusals_total",
        "Reservations that were refused because others held the memory",
        memory.refusals(),
    );
    page.gauge("dml_worker_slots", "Maximum number of concurrent work units", resources.slots.into());
    page.histograms(
        "dml_worker_piece_duration_seconds",
        "Time from receiving a lease to reporting the outcome",
        [([], &metrics.took)],
    );
    page.gauge("dml_worker_cache_bytes", "Size of the blob cache", worker.cache.bytes() as u64);
    let models = worker.serving.model_usage();
    page.gauge(
        "dml_worker_deployed_model_files",
        "Deployed models whose files this worker has fetched",
        models.files,
    );
    page.gauge(
        "dml_worker_deployed_models_loaded",
        "Deployed models that this worker has loaded",
        models.loaded,
    );
    page.gauge(
        "dml_worker_deployed_model_bytes",
        "Estimated memory of the deployed models and their files",
        models.bytes,
    );
    let nodes = worker.link.nodes();
    let active = nodes.iter().filter(|(_, _, is_active, _)| *is_active).count();
    let silent = nodes.len() - active;
    page.gauges(
        "dml_worker_db_nodes",
        "Db nodes ever known to this worker, by whether they responded to the last request",
        [([("state", "active")], active as u64), ([("state", "silent")], silent as u64)],
    );
    if let Some(disk) = *metrics.disk.lock().expect("lock poisoned") {
        page.gauge(
            "dml_worker_disk_free_bytes",
            "Free space on the disk for temporary files",
            disk.total - disk.used,
        );
        page.gauge("dml_worker_disk_total_bytes", "Size of the disk for temporary files", disk.total);
    }
    add_certificate_metrics(&mut page, metrics.identity.as_ref());
    page.counter(
        "dml_stream_dropped_rows_total",
        "Audit events and logged predictions that were lost to a full buffer, an outage or a quota",
        worker.streams.dropped_rows(),
    );
    metrics.requests.add_to(&mut page);
    add_process_metrics(&mut page);
    page
}
