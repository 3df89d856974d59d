//! The counters of one version in one deployment, for the next heartbeat and for Prometheus.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use dml_compute::table::Note;
use dml_core::serving::Usage;
use dml_net_transport::telemetry::metrics::{Counter, DurationHistogram};

use super::drift::Sampler;

/// The way in which a query arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Mode {
    Online,
    Task,
}

impl Mode {
    pub const ALL: [Self; 2] = [Self::Online, Self::Task];

    pub fn name(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Task => "task",
        }
    }
}

#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Meter {
    unreported: Mutex<Usage>,
    /// The totals, by [`Mode`].
    queries: [Counter; 2],
    errors: [Counter; 2],
    /// The totals, by code.
    warnings: Mutex<BTreeMap<String, u64>>,
    pub latency: DurationHistogram,
    pub(super) drift: Sampler,
}

impl Meter {
    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.unreported.lock().expect("lock poisoned")
    }

    pub fn record_online_queries(&self, queries: u64) {
        self.queries[Mode::Online as usize].inc_by(queries);
        self.lock().online_queries += queries;
    }

    pub fn record_request(&self, latency: Duration, has_failed: bool) {
        self.latency.observe(latency);
        self.errors[Mode::Online as usize].inc_by(has_failed.into());
        let mut usage = self.lock();
        usage.requests += 1;
        usage.errors += u64::from(has_failed);
        usage.latency.record(latency);
    }

    /// Counts each code among the warnings of one request, or of one part of a task.
    pub fn record_warnings(&self, notes: &[Note]) {
        let codes: BTreeSet<&String> =
            notes.iter().filter(|note| note.warning).map(|note| &note.code).collect();
        for code in codes {
            *self.warnings.lock().expect("lock poisoned").entry(code.clone()).or_default() += 1;
        }
    }

    pub fn warnings(&self) -> BTreeMap<String, u64> {
        self.warnings.lock().expect("lock poisoned").clone()
    }

    /// Records slot time, in which `queries` got a result or failed.
    pub(super) fn record_task_work(&self, time: Duration, queries: u64, failed: u64) {
        self.queries[Mode::Task as usize].inc_by(queries);
        self.errors[Mode::Task as usize].inc_by(failed);
        let mut usage = self.lock();
        usage.task_time += time;
        usage.task_queries += queries;
        usage.errors += failed;
    }

    /// Returns the usage since the last call, if there was any.
    pub(super) fn take(&self) -> Option<Usage> {
        Some(std::mem::take(&mut *self.lock())).filter(|usage| *usage != Usage::default())
    }

    pub fn queries(&self, mode: Mode) -> u64 {
        self.queries[mode as usize].get()
    }

    pub fn errors(&self, mode: Mode) -> u64 {
        self.errors[mode as usize].get()
    }
}
