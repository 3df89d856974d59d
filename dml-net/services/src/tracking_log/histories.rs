//! The points of the runs whose histories were read a moment ago.
//!
//! A row of the log has points of many metrics, and MLflow's `log_model` reads the history of each. One scan therefore keeps
//! them all, and the rows that arrive later are added as the state reads them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use tokio::time::{Instant, sleep};

use super::change::{Change, Place, Point, Subject};

/// The limit on the cached runs of one owner.
const MAX_RUNS: usize = 16;

/// The time for which a run stays, unless others wait for memory, and the interval at which that is checked.
const TTL: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// One run may take the memory budget divided by this.
const BUDGET_DIVISOR: u64 = 4;

/// The memory of a metric, without its name and its points.
const METRIC_BYTES: usize = 128;

/// The cached runs of one owner, oldest first.
#[derive(Default)]
pub(crate) struct HistoryCache(Mutex<VecDeque<(Subject, Arc<RunHistories>)>>);

impl HistoryCache {
    /// Returns the histories of a run, which still need a scan unless they are [complete](RunHistories::set_complete).
    pub(crate) fn open(
        self: &Arc<Self>,
        run: &Subject,
        key: &str,
        budget: &MemoryBudget,
    ) -> Arc<RunHistories> {
        let mut runs = self.lock();
        let mut first_key = "";
        if let Some(at) = runs.iter().position(|(subject, _)| subject == run) {
            if runs[at].1.lock().covers(key) {
                return runs[at].1.clone();
            }
            // The run does not fit. Clients read its metrics in order, so continue with those that follow.
            runs.remove(at);
            first_key = key;
        }
        if runs.len() == MAX_RUNS {
            runs.pop_front();
        }
        let histories = Arc::new(RunHistories::new(first_key, budget));
        runs.push_back((run.clone(), histories.clone()));
        tokio::spawn(Self::expire(Arc::downgrade(self), Arc::downgrade(&histories), budget.clone()));
        histories
    }

    async fn expire(cache: Weak<Self>, histories: Weak<RunHistories>, budget: MemoryBudget) {
        let start = Instant::now();
        while histories.strong_count() > 0 && start.elapsed() < TTL && budget.waiting() == 0 {
            sleep(CHECK_INTERVAL).await;
        }
        if let Some(cache) = cache.upgrade() {
            cache.lock().retain(|(_, other)| Arc::as_ptr(other) != histories.as_ptr());
        }
    }

    /// Adds the points of a row, if its run is cached.
    pub(super) fn apply(&self, subject: &Subject, changes: &[Change]) {
        let runs = self.lock();
        let Some((_, histories)) = runs.iter().find(|(run, _)| run == subject) else { return };
        for change in changes {
            if let Change::Point(key, point) = change {
                histories.add(key, point);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Subject, Arc<RunHistories>)>> {
        self.0.lock().expect("lock poisoned")
    }
}

/// The points of as many consecutive metrics of a run as fit into memory.
pub(crate) struct RunHistories(Mutex<Metrics>);

struct Metrics {
    first_key: String,
    /// The first metric that did not fit.
    end_key: Option<String>,
    /// Points may be repeated, and in any order.
    points: BTreeMap<String, Vec<Place>>,
    is_complete: bool,
    bytes: u64,
    memory: Reservation,
}

impl RunHistories {
    fn new(first_key: &str, budget: &MemoryBudget) -> Self {
        Self(Mutex::new(Metrics {
            first_key: first_key.into(),
            end_key: None,
            points: BTreeMap::new(),
            is_complete: false,
            bytes: 0,
            memory: budget.reservation(MemoryUse::Request),
        }))
    }

    pub(crate) fn add(&self, key: &str, point: &Point) {
        let mut metrics = self.lock();
        if !metrics.covers(key) {
            return;
        }
        match metrics.points.get_mut(key) {
            Some(points) if points.len() < points.capacity() => points.push(point.place()),
            Some(_) | None => metrics.grow(key, point.place()),
        }
    }

    /// Records that a scan has added all points that were stored when these histories were opened.
    pub(crate) fn set_complete(&self) {
        self.lock().is_complete = true;
    }

    /// Returns the first `count` distinct points of a metric that follow `after`, or `None` if they need a scan.
    pub(crate) fn page(&self, key: &str, after: Option<Place>, count: usize) -> Option<Vec<Place>> {
        let mut metrics = self.lock();
        if !metrics.is_complete || !metrics.covers(key) {
            return None;
        }
        let Some(points) = metrics.points.get_mut(key) else { return Some(Vec::new()) };
        normalize(points);
        let start = points.partition_point(|place| Some(*place) <= after);
        Some(points[start..].iter().take(count).copied().collect())
    }

    fn lock(&self) -> MutexGuard<'_, Metrics> {
        self.0.lock().expect("lock poisoned")
    }
}

impl Metrics {
    fn covers(&self, key: &str) -> bool {
        self.first_key.as_str() <= key && self.end_key.as_deref().is_none_or(|end| key < end)
    }

    /// Adds a point that needs more memory, and drops the last metrics until the rest fit.
    fn grow(&mut self, key: &str, place: Place) {
        self.bytes -= self.points.get(key).map_or(0, |points| metric_bytes(key, points.capacity()));
        let points = self.points.entry(key.into()).or_default();
        normalize(points);
        points.reserve_exact(points.len() / 2 + 1);
        points.push(place);
        self.bytes += metric_bytes(key, points.capacity());

        let limit = self.memory.budget().capacity() / BUDGET_DIVISOR;
        while (self.bytes > limit || self.memory.try_grow_to(self.bytes).is_err())
            && let Some((last, points)) = self.points.pop_last()
        {
            self.bytes -= metric_bytes(&last, points.capacity());
            self.end_key = Some(last);
        }
    }
}

fn metric_bytes(key: &str, capacity: usize) -> u64 {
    (METRIC_BYTES + key.len() + capacity * size_of::<Place>()) as u64
}

fn normalize(points: &mut Vec<Place>) {
    points.sort_unstable();
    points.dedup();
}

#[cfg(test)]
mod tests {
    use super::{super::change::Kind, *};

    #[tokio::test(start_paused = true)]
    async fn a_run_that_does_not_fit_takes_a_few_scans_and_yields_its_memory() {
        let budget = MemoryBudget::without_queue(4 << 20);
        let cache = Arc::<HistoryCache>::default();
        let keys = Vec::from_iter((0..40).map(|number| format!("m{number:02}")));
        let mut scans = 0;
        for key in &keys {
            let histories = cache.open(&Kind::Run.of("r"), key, &budget);
            if histories.page(key, None, 1).is_none() {
                scans += 1;
                for step in (0..1000).chain(0..100) {
                    keys.iter().for_each(|key| histories.add(key, &Point::at((0, step, (0, false)))));
                }
                histories.set_complete();
            }
            assert_eq!(histories.page(key, Some((0, 9, (0, false))), 2000).unwrap().len(), 990);
            assert!((1..=1 << 20).contains(&budget.used(MemoryUse::Request)));
        }
        assert!((2..=3).contains(&scans), "{scans}");
        sleep(2 * TTL).await;
        assert_eq!(budget.used(MemoryUse::Request), 0);
    }
}
