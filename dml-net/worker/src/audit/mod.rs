//! The audit trail: a stream of changes and refused requests.

mod limiter;
mod nodes;
mod request;
mod rows;

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dml_net_client::link::Link;
use dml_net_protocol::{
    compile_once,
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

/// The time for which a response waits for its event to be stored. The change has been made, so it is reported in any case.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The same, for a worker that has stopped.
const LATE_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A worker's access to the audit trail.
pub struct AuditTrail {
    link: Link,
    /// Set if requests are authenticated. Otherwise events identify no one, and are not worth a wait.
    is_guarded: bool,
    streams: Arc<Streams>,
    stream: Stream,
    limiter: Mutex<Limiter>,
    is_closed: AtomicBool,
}

#[compile_once]
impl AuditTrail {
    pub(crate) fn new(
        link: Link,
        streams: Arc<Streams>,
        retention: Option<Duration>,
        is_guarded: bool,
    ) -> Self {
        let stream = Stream::new(None, "audit", retention.unwrap_or(DEFAULT_RETENTION));
        Self {
            link,
            is_guarded,
            streams,
            stream,
            limiter: Mutex::default(),
            is_closed: AtomicBool::new(false),
        }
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

    /// Stores the recorded events, if a request with this outcome must not get its response before that.
    pub async fn commit(&self, outcome: AuditOutcome) {
        // The process of a stopped worker may exit right after the response.
        let limit = if self.is_closed.load(Ordering::SeqCst) {
            LATE_COMMIT_TIMEOUT
        } else if self.is_guarded && outcome == AuditOutcome::Succeeded {
            COMMIT_TIMEOUT
        } else {
            return;
        };
        if timeout(limit, self.streams.flush(Some(&self.stream))).await.is_err() {
            tracing::warn!("responding to a request before its audit event is stored");
        }
    }

    /// Opens a range of the trail. [`EventRows`] decodes its batches.
    pub async fn read(&self, selection: Selection) -> Result<StreamReader, Problem> {
        self.append_summaries();
        self.collect_node_events().await;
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

    pub(crate) fn append(&self, event: &AuditEvent) {
        self.streams.append(&self.stream, now_ms(), rows::encode(event));
    }

    fn limiter(&self) -> MutexGuard<'_, Limiter> {
        self.limiter.lock().expect("lock poisoned")
    }
}
