//! The periods for which a workflow has finished a scheduled run. This record outlasts the runs themselves.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{run::RunState, schedule::Interval};

/// The number of spans above which the oldest are merged into one of unknown outcome.
const MAX_SPANS: usize = 1000;

/// The estimated memory of a span.
const SPAN_BYTES: u64 = 24;

/// The outcomes of a workflow's intervals, as disjoint spans in ascending order. Adjacent intervals with the same outcome
/// share a span, so a workflow that always succeeds needs only one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Coverage(Vec<Span>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    start_ms: u64,
    end_ms: u64,
    /// The final state of the runs, or `None` if any part of the span may or may not have run.
    state: Option<RunState>,
}

/// Returns the start and the end of an interval. One of no length counts as the millisecond before it.
fn bounds(interval: Interval) -> (u64, u64) {
    (interval.start_ms.min(interval.end_ms.saturating_sub(1)), interval.end_ms)
}

impl Coverage {
    /// Returns `true` unless it is certain that no part of the interval has a finished run.
    pub fn overlaps(&self, interval: Interval) -> bool {
        self.first_within(interval).is_some()
    }

    /// Returns the outcome of an interval, if it is known and the same for all of it.
    pub fn state(&self, interval: Interval) -> Option<RunState> {
        let (start_ms, end_ms) = bounds(interval);
        self.first_within(interval).filter(|span| span.start_ms <= start_ms && end_ms <= span.end_ms)?.state
    }

    fn first_within(&self, interval: Interval) -> Option<&Span> {
        let (start_ms, end_ms) = bounds(interval);
        let position = self.0.partition_point(|span| span.end_ms <= start_ms);
        self.0.get(position).filter(|span| span.start_ms < end_ms)
    }

    /// Replaces the outcome of an interval. `None` stands for an unknown one.
    pub(crate) fn record(&mut self, interval: Interval, state: Option<RunState>) {
        let (start_ms, end_ms) = bounds(interval);
        let before = self.0.iter().map(|span| Span { end_ms: span.end_ms.min(start_ms), ..*span });
        let after = self.0.iter().map(|span| Span { start_ms: span.start_ms.max(end_ms), ..*span });
        let all = before.chain([Span { start_ms, end_ms, state }]).chain(after);
        let mut spans: Vec<Span> = Vec::new();
        for span in all.filter(|span| span.start_ms < span.end_ms) {
            match spans.last_mut() {
                Some(last) if last.end_ms == span.start_ms && last.state == span.state => {
                    last.end_ms = span.end_ms
                }
                Some(_) | None => spans.push(span),
            }
        }
        // Dropping a span would let a backfill repeat it, so only its details are given up.
        while spans.len() > MAX_SPANS {
            let oldest = spans.remove(0);
            spans[0].start_ms = oldest.start_ms;
            spans[0].state = None;
        }
        self.0 = spans;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.len() as u64 * SPAN_BYTES
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn between(start_ms: usize, end_ms: usize) -> Interval {
        Interval { start_ms: start_ms as u64, ..Interval::at(end_ms as u64) }
    }

    proptest! {
        #[test]
        fn spans_agree_with_an_array(records in vec((0..30_usize, 1..10_usize, 0..3_usize), 0..20)) {
            let mut coverage = Coverage::default();
            let mut cells: [Option<Option<RunState>>; 40] = [None; 40];
            for (start, length, state) in records {
                let state = [None, Some(RunState::Succeeded), Some(RunState::Failed)][state];
                coverage.record(between(start, start + length), state);
                cells[start..start + length].fill(Some(state));
            }
            for (start, window) in cells.windows(3).enumerate() {
                let interval = between(start, start + 3);
                let is_uniform = window.iter().all(|cell| *cell == window[0]);
                assert_eq!(coverage.overlaps(interval), window.iter().any(Option::is_some));
                assert_eq!(coverage.state(interval), window[0].flatten().filter(|_| is_uniform));
            }
        }
    }

    #[test]
    fn the_size_is_bounded_and_no_interval_is_forgotten() {
        for (stride, spans) in [(1, 1), (2, MAX_SPANS)] {
            let intervals = || (0..1200).map(|n| between(n * stride, n * stride + 1));
            let mut coverage = Coverage::default();
            intervals().for_each(|interval| coverage.record(interval, Some(RunState::Succeeded)));
            assert_eq!(coverage.0.len(), spans);
            assert!(intervals().all(|interval| coverage.overlaps(interval)));
            assert_eq!(coverage.state(between(1, 2)).is_some(), stride == 1);
        }
    }
}
