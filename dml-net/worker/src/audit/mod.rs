//! The audit trail: a stream of changes and refused requests.

mod limiter;
mod request;
mod rows;

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dml_core::ledger::Actor;
use dml_net_protocol::{
    compile_once, literal,
    problem::Problem,
    view::{AuditEvent, AuditOutcome},
};
use tokio::time::{Instant, sleep, timeout};

use self::limiter::Limiter;
pub use self::{
    request::{Findings, RequestScope, conceal, note, update},
    rows::{EventRows, sanitize},
};
use crate::streams::{Selection, Stream, StreamReader, Streams, now_ms};

/// Covers a yearly review of the year before.
const DEFAULT_RETENTION: Duration = Duration::from_secs(400 * 24 * 3600);

/// The time for which requests beyond the limit are counted into one event.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// The time for which a stopped worker's response waits for its event to be stored.
const LATE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A worker's access to the audit trail.
pub struct AuditTrail {
    streams: Arc<Streams>,
    stream: Stream,
    limiter: Mutex<Limiter>,
    is_closed: AtomicBool,
}

#[compile_once]
impl AuditTrail {
    pub(crate) fn new(streams: Arc<Streams>, retention: Option<Duration>) -> Self {
        let stream = Stream::new(None, "audit", retention.unwrap_or(DEFAULT_RETENTION));
        Self { streams, stream, limiter: Mutex::default(), is_closed: AtomicBool::new(false) }
    }

    /// Records an event at the current time, or only counts it if its user has made too many unsuccessful requests.
    pub fn record(self: &Arc<Self>, event: &AuditEvent) {
        let mut limiter = self.limiter();
        let had_summaries = limiter.has_summaries();
        let is_admitted = limiter.admit(Instant::now(), event);
        drop(limiter);
        if is_admitted {
            self.append(event);
        } else if !had_summaries {
            let trail = Arc::downgrade(self);
            tokio::spawn(async move {
                sleep(SUMMARY_INTERVAL).await;
                if let Some(trail) = trail.upgrade() {
                    trail.append_summaries();
                }
            });
        }
    }

    /// Records a change that has no request of its own. `action` is the operation that would have the same effect.
    pub fn record_change(&self, actor: &Actor, via: &str, action: &str, resource: &str) {
        self.append(&literal!(AuditEvent {
            owner: Some(actor.owner.clone()),
            user: Some(actor.name.clone()),
            via: via.into(),
            action: action.into(),
            resource: Some(resource.into()),
            outcome: AuditOutcome::Succeeded,
            ..AuditEvent::default()
        }));
    }

    /// Stores the recorded events if the worker has stopped, because its process may exit right after the response.
    pub async fn flush_if_closed(&self) {
        if self.is_closed.load(Ordering::SeqCst) {
            let _ = timeout(LATE_FLUSH_TIMEOUT, self.streams.flush(Some(&self.stream))).await;
        }
    }

    /// Opens a range of the trail. [`EventRows`] decodes its batches.
    pub async fn read(&self, selection: Selection) -> Result<StreamReader, Problem> {
        self.append_summaries();
        self.streams.read(&self.stream, selection).await
    }

    /// Prepares for the last flush of the streams.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.append_summaries();
    }

    fn append_summaries(&self) {
        let summaries = self.limiter().take_summaries();
        summaries.iter().for_each(|summary| self.append(summary));
    }

    fn append(&self, event: &AuditEvent) {
        self.streams.append(&self.stream, now_ms(), rows::encode(event));
    }

    fn limiter(&self) -> MutexGuard<'_, Limiter> {
        self.limiter.lock().expect("lock poisoned")
    }
}
