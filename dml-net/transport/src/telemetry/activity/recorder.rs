//! A worker's record of the work units that it has not yet reported.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use dml_core::{
    Digest,
    lease::{Lease, WorkUnit},
};
use dml_net_protocol::{
    random::random,
    view::{Bottleneck, UnitOutcome, UnitSpan},
};
use tokio::time::Instant;

/// Maximum number of finished spans that wait for a report. The earliest are dropped.
pub(super) const MAX_UNREPORTED: usize = 2_000;

/// Records the start and the end of each work unit.
#[derive(Debug)]
pub struct SpanRecorder(Mutex<Spans>);

#[derive(Debug)]
struct Spans {
    next_number: u64,
    running: BTreeMap<u64, RecordedSpan>,
    finished: BTreeMap<u64, RecordedSpan>,
}

#[derive(Debug)]
struct RecordedSpan {
    lease: Lease,
    role: String,
    lane: u32,
    start: Instant,
    end: Option<(Instant, UnitOutcome)>,
    bottleneck: Option<Bottleneck>,
}

impl Default for SpanRecorder {
    fn default() -> Self {
        // A worker that restarts under its name must not reuse numbers. They stay exact as JSON numbers.
        let next_number = random() >> 16;
        Self(Mutex::new(Spans { next_number, running: BTreeMap::new(), finished: BTreeMap::new() }))
    }
}

impl SpanRecorder {
    fn lock(&self) -> MutexGuard<'_, Spans> {
        self.0.lock().expect("mutex is not poisoned")
    }

    /// Starts a span, and returns its number.
    pub fn start(&self, lease: Lease, role: String) -> u64 {
        let mut spans = self.lock();
        let taken: BTreeSet<u32> = spans.running.values().map(|span| span.lane).collect();
        let lane = (0..).find(|lane| !taken.contains(lane)).unwrap_or_default();
        let number = spans.next_number;
        spans.next_number += 1;
        spans.running.insert(
            number,
            RecordedSpan { lease, role, lane, start: Instant::now(), end: None, bottleneck: None },
        );
        number
    }

    pub fn set_bottleneck(&self, number: u64, bottleneck: Option<Bottleneck>) {
        self.lock().running.entry(number).and_modify(|span| span.bottleneck = bottleneck);
    }

    pub fn finish(&self, number: u64, outcome: UnitOutcome) {
        let mut spans = self.lock();
        let Some(span) = spans.running.remove(&number) else { return };
        spans.finished.insert(number, RecordedSpan { end: Some((Instant::now(), outcome)), ..span });
        if spans.finished.len() > MAX_UNREPORTED {
            spans.finished.pop_first();
        }
    }

    /// Returns the running spans, and the finished ones that were not [acknowledged](Self::acknowledge).
    pub fn unreported(&self, worker: &str) -> Vec<(Digest, UnitSpan)> {
        let spans = self.lock();
        let now = Instant::now();
        let view = |(number, span): (&u64, &RecordedSpan)| {
            let (end, outcome) = span.end.unwrap_or((now, UnitOutcome::Running));
            let view = UnitSpan {
                worker: worker.into(),
                number: *number,
                lane: span.lane,
                role: span.role.clone(),
                round: span.lease.slot.round,
                unit: match span.lease.slot.piece {
                    WorkUnit::Unit(unit) => Some(unit),
                    WorkUnit::Fold => None,
                },
                age_ms: (now - span.start).as_millis() as u64,
                duration_ms: (end - span.start).as_millis() as u64,
                outcome,
                bottleneck: span.bottleneck,
            };
            (span.lease.root, view)
        };
        spans.finished.iter().chain(&spans.running).map(view).collect()
    }

    /// Forgets the spans whose end a db node has received.
    pub fn acknowledge(&self, reported: &[(Digest, UnitSpan)]) {
        let mut spans = self.lock();
        for (_, span) in reported.iter().filter(|(_, span)| span.outcome != UnitOutcome::Running) {
            spans.finished.remove(&span.number);
        }
    }
}
