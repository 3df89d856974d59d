//! Decides how many records are read to measure the latest drift, and to tell whether it has lasted.

use dml_compute::model::drift::{ARRIVAL_MS, WINDOW_QUERIES};

/// The number of records that are read: at least, and at most.
const MIN_RECORDS: usize = 512;
const MAX_RECORDS: usize = 8192;

/// The progress of a read, from the newest record to older ones.
#[derive(Default)]
pub(super) struct Lookback {
    records: usize,
    queries: u64,
    /// The window that was the latest one period ago: its queries so far, and the age of its oldest record.
    earlier_queries: u64,
    earlier_age_ms: i64,
    /// The age at which the limit on records was reached, if that is within two periods.
    pub(super) truncated_at_ms: Option<i64>,
}

impl Lookback {
    /// Returns `true` if the next record is needed. `queries` counts only the version's own online queries.
    pub(super) fn includes(&mut self, age_ms: i64, queries: u64) -> bool {
        self.records += 1;
        if self.records == MAX_RECORDS + 1 && age_ms < 2 * ARRIVAL_MS {
            self.truncated_at_ms = Some(age_ms);
        }
        if queries > 0 && age_ms >= ARRIVAL_MS && self.earlier_queries < WINDOW_QUERIES {
            self.earlier_queries += queries;
            self.earlier_age_ms = age_ms;
        }
        // The window may be the end of a sorted table, however long ago that arrived.
        let is_in_period = age_ms < self.earlier_age_ms.max(ARRIVAL_MS) + ARRIVAL_MS;
        let limit = if is_in_period || self.queries < WINDOW_QUERIES { MAX_RECORDS } else { MIN_RECORDS };
        self.queries += queries;
        self.records <= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads records of 100 queries each, and returns their number and the age of truncation.
    fn read(newest_age_ms: i64, interval_ms: i64) -> (usize, Option<i64>) {
        let mut lookback = Lookback::default();
        let count =
            (0..10_000_i64).take_while(|n| lookback.includes(newest_age_ms + n * interval_ms, 100)).count();
        (count, lookback.truncated_at_ms)
    }

    #[test]
    fn the_period_before_the_earlier_window_is_read_whole() {
        assert_eq!(read(0, 1000), (7209, None));
        assert_eq!(read(24 * ARRIVAL_MS, 1000), (3609, None));
        assert_eq!(read(0, ARRIVAL_MS), (MIN_RECORDS, None));
        assert_eq!(read(0, 100), (MAX_RECORDS, Some(819_200)));
    }
}
