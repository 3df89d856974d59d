//! A db node's bounded history of the work units that workers have reported to it.

use std::collections::{BTreeMap, VecDeque};

use dml_core::Digest;
use dml_net_protocol::view::{JobTiming, UnitOutcome, UnitSpan};
use tokio::time::Instant;

/// Maximum number of jobs whose totals are kept.
pub(super) const MAX_JOBS: usize = 2_000;

/// Maximum number of spans that are kept for one job, and for all jobs.
pub(super) const MAX_JOB_SPANS: usize = 2_000;
pub(super) const MAX_SPANS: usize = 20_000;

/// A running work unit counts as lost if its worker has not reported it for this long.
const LOST_AFTER_MS: u64 = 30_000;

/// Returns the milliseconds since `then`, which is a reading of this node's clock.
pub(super) fn elapsed_ms(then: Instant) -> u64 {
    then.elapsed().as_millis() as u64
}

/// The spans and totals of recent jobs. Beyond the limits, the least recently active job goes first.
#[derive(Default)]
pub(super) struct JobHistory {
    jobs: BTreeMap<Digest, JobSpans>,
    span_count: usize,
}

struct JobSpans {
    updated: Instant,
    /// The spans, each with the time of receipt, to which its age refers.
    spans: VecDeque<(Instant, UnitSpan)>,
    /// The totals of the spans that were dropped, with the time to which their age refers.
    dropped: Option<(Instant, JobTiming)>,
}

impl JobSpans {
    fn spans(&self) -> impl Iterator<Item = UnitSpan> {
        self.spans.iter().map(|(received, span)| {
            let silence_ms = elapsed_ms(*received);
            let is_lost = span.outcome == UnitOutcome::Running && silence_ms > LOST_AFTER_MS;
            let outcome = if is_lost { UnitOutcome::Lost } else { span.outcome };
            UnitSpan { age_ms: span.age_ms.saturating_add(silence_ms), outcome, ..span.clone() }
        })
    }

    /// Returns the totals of the dropped spans and the first `count` others.
    fn timing(&self, id: Digest, count: usize) -> Option<JobTiming> {
        let of_span = |(received, span): &(Instant, UnitSpan)| {
            let UnitSpan { age_ms, duration_ms, .. } = *span;
            (*received, JobTiming { id, age_ms, duration_ms, compute_ms: duration_ms, units: 1 })
        };
        let mut total: Option<JobTiming> = None;
        for (then, mut part) in self.dropped.into_iter().chain(self.spans.iter().take(count).map(of_span)) {
            part.age_ms = part.age_ms.saturating_add(elapsed_ms(then));
            match &mut total {
                Some(total) => total.add(&part),
                None => total = Some(part),
            }
        }
        total
    }

    /// Replaces the earliest `count` spans by their totals.
    fn drop_spans(&mut self, id: Digest, count: usize) {
        self.dropped = self.timing(id, count).map(|timing| (Instant::now(), timing));
        self.spans.drain(..count);
        // The spare capacity keeps a job at its limit from reallocating for each report.
        self.spans.shrink_to(self.spans.len() * 2);
    }
}

impl JobHistory {
    /// Adds spans, replacing earlier reports of the same ones.
    pub(super) fn record(&mut self, spans: Vec<(Digest, UnitSpan)>) {
        let now = Instant::now();
        for (id, span) in spans {
            let job = self.jobs.entry(id).or_insert(JobSpans {
                updated: now,
                spans: VecDeque::new(),
                dropped: None,
            });
            job.updated = now;
            // A running span moves to the back with each report, so it is not dropped and then counted again.
            let is_same =
                |(_, known): &(Instant, UnitSpan)| known.number == span.number && known.worker == span.worker;
            match job.spans.iter().rposition(is_same) {
                Some(index) => drop(job.spans.remove(index)),
                None => self.span_count += 1,
            }
            job.spans.push_back((now, span));
        }
        self.enforce_limits();
    }

    fn enforce_limits(&mut self) {
        for (id, job) in self.jobs.iter_mut().filter(|(_, job)| job.spans.len() > MAX_JOB_SPANS) {
            let excess = job.spans.len() - MAX_JOB_SPANS;
            job.drop_spans(*id, excess);
            self.span_count -= excess;
        }
        while self.jobs.len() > MAX_JOBS {
            let oldest = self.jobs.iter().min_by_key(|(_, job)| job.updated).map(|(id, _)| *id);
            let Some(job) = oldest.and_then(|id| self.jobs.remove(&id)) else { break };
            self.span_count -= job.spans.len();
        }
        while self.span_count > MAX_SPANS {
            let with_spans = self.jobs.iter_mut().filter(|(_, job)| !job.spans.is_empty());
            let Some((id, job)) = with_spans.min_by_key(|(_, job)| job.updated) else { break };
            let count = job.spans.len();
            job.drop_spans(*id, count);
            self.span_count -= count;
        }
    }

    /// Returns the totals of the `limit` most recently active jobs.
    pub(super) fn timings(&self, limit: usize) -> Vec<JobTiming> {
        let mut jobs = Vec::from_iter(&self.jobs);
        jobs.sort_by_key(|(_, job)| std::cmp::Reverse(job.updated));
        jobs.into_iter().take(limit).filter_map(|(id, job)| job.timing(*id, usize::MAX)).collect()
    }

    /// Returns the totals and the spans of a job.
    pub(super) fn timeline(&self, id: Digest) -> (Option<JobTiming>, Vec<UnitSpan>) {
        self.jobs.get(&id).map(|job| (job.timing(id, usize::MAX), job.spans().collect())).unwrap_or_default()
    }
}
