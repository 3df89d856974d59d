//! Shows which machines work on a job, and afterwards how many it used and what limited it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use dml_core::Digest;
use dml_net::{
    protocol::format::{elapsed, span},
    view::{Bottleneck, JobTiming, Role, UnitOutcome, UnitSpan},
};
use indicatif::ProgressBar;

use crate::cli::{
    connect::Session,
    console::{counted, sanitize},
};

/// The interval between updates of a bar, and between lines without a terminal.
const BAR_INTERVAL: Duration = Duration::from_secs(2);
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// A machine counts as busy for this long after a work unit, because workers report short ones with a delay.
const BUSY_MS: u64 = 5000;

const MAX_NAMES: usize = 4;

/// The duration from which a job gets a summary: on a cluster, and on a single machine.
const LONG_JOB: Duration = Duration::from_secs(10);
const LONG_JOB_ALONE: Duration = Duration::from_secs(60);

/// The share of their time for which the machines must be busy for their number to be the limit.
const SATURATED: f64 = 0.7;

/// The longest wait for a summary's data, and the number of other jobs that it considers.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(3);
const RECENT_JOBS: usize = 50;

/// Follows the jobs of one command.
pub(crate) struct MachineUse<'a> {
    session: &'a Session<'a>,
    started: Instant,
    jobs: Mutex<Vec<Watched>>,
}

struct Watched {
    id: Digest,
    /// When the job was first seen, and its progress then.
    first: (Instant, f64),
    progress: f64,
    bar: ProgressBar,
}

impl<'a> MachineUse<'a> {
    pub(crate) fn new(session: &'a Session<'a>) -> Self {
        Self { session, started: Instant::now(), jobs: Mutex::default() }
    }

    /// Records the progress of the current job, from 0 to 1. The busy machines become the prefix of its bar.
    pub(crate) fn update(&self, id: Digest, progress: f64, bar: &ProgressBar) {
        let mut jobs = self.jobs();
        match jobs.last_mut().filter(|job| job.id == id) {
            Some(job) => job.progress = progress,
            None => jobs.push(Watched { id, first: (Instant::now(), progress), progress, bar: bar.clone() }),
        }
    }

    /// Keeps showing the busy machines and the time left.
    pub(crate) async fn show(&self) -> Infallible {
        let console = self.session.console;
        for lines in 0.. {
            // Lines become rarer, so that a log of hours stays readable.
            let interval =
                if console.show_progress { BAR_INTERVAL } else { LINE_INTERVAL * (1 + lines / 6).min(30) };
            tokio::time::sleep(interval).await;
            let Some(id) = self.jobs().last().map(|job| job.id) else { continue };
            let Ok(timeline) = self.session.client.timeline(&id.to_string()).await else { continue };
            let machines = busy_machines(&timeline.spans);
            match self.jobs().last() {
                Some(job) if console.show_progress => job.bar.set_prefix(sanitize(&machines)),
                Some(job) => console.eprint(&format!("{}{machines}", job.status())),
                None => {}
            }
        }
        std::future::pending().await
    }

    /// Prints how many machines a long job used, and what limited it. Prints nothing if the cluster no longer knows.
    pub(crate) async fn summarize(&self) {
        if self.started.elapsed() >= LONG_JOB
            && let Ok(Some(summary)) = tokio::time::timeout(SUMMARY_TIMEOUT, self.summary()).await
        {
            self.session.console.eprint(&summary);
        }
    }

    async fn summary(&self) -> Option<String> {
        let client = &self.session.client;
        let nodes = client.nodes().await.ok()?;
        let workers =
            nodes.iter().filter(|node| node.role == Role::Worker && node.active && node.slots > 0).count();
        if workers <= 1 && self.started.elapsed() < LONG_JOB_ALONE {
            return None;
        }
        let ids = Vec::from_iter(self.jobs().iter().map(|job| job.id));
        let mut spans = Vec::new();
        for id in &ids {
            spans.extend(client.timeline(&id.to_string()).await.ok()?.spans);
        }
        // An earlier attempt may have been interrupted long ago.
        spans.retain(|span| idle_ms(span) <= self.started.elapsed().as_millis() as u64);
        let mut others = client.timings(RECENT_JOBS).await.ok()?;
        others.retain(|timing| !ids.contains(&timing.id));
        summarize(&spans, workers, &others)
    }

    fn jobs(&self) -> MutexGuard<'_, Vec<Watched>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Watched {
    fn status(&self) -> String {
        let (since, before) = self.first;
        let done = format!("{:.0}% done", 100.0 * self.progress);
        if self.progress <= before {
            return done;
        }
        let seconds = since.elapsed().as_secs_f64() * (1.0 - self.progress) / (self.progress - before);
        format!("{done}, about {} left", span(seconds.ceil() as u64))
    }
}

/// Returns the time since a work unit ended, in milliseconds.
fn idle_ms(span: &UnitSpan) -> u64 {
    span.age_ms.saturating_sub(span.duration_ms)
}

/// Returns the end of a line of progress, which names the busy machines.
fn busy_machines(spans: &[UnitSpan]) -> String {
    let busy = spans.iter().filter(|span| span.outcome == UnitOutcome::Running || idle_ms(span) < BUSY_MS);
    let names = Vec::from_iter(BTreeSet::from_iter(busy.map(|span| span.worker.as_str())));
    match names.len() {
        0 => ", waiting for a machine".into(),
        1..=MAX_NAMES => format!(", on {}", names.join(", ")),
        count => format!(", on {} and {} more", names[..MAX_NAMES - 1].join(", "), count + 1 - MAX_NAMES),
    }
}

/// A reason why machines were idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Limit<'a> {
    /// No work unit was running.
    Waiting,
    /// The running units were of this stage, and too few.
    Stage(&'a str),
    Network,
    OtherJobs,
}

impl<'a> Limit<'a> {
    fn of(span: &'a UnitSpan) -> Self {
        match span.bottleneck {
            Some(Bottleneck::Network) => Self::Network,
            _ => Self::Stage(span.role.split('/').next().unwrap_or_default()),
        }
    }

    fn describe(self) -> String {
        let stage = match self {
            Self::Waiting => return "waiting between work units, for the db nodes or the network".into(),
            Self::Network => {
                return "the network between the workers, which is too slow or blocked for sharing a fit"
                    .into();
            }
            Self::OtherJobs => return "other jobs, which shared the machines".into(),
            Self::Stage("fit") => "fitting",
            Self::Stage("search") => "the trials",
            Self::Stage("evaluate" | "select") => "evaluating and selecting models",
            Self::Stage("predict") => "predicting",
            Self::Stage(_) => "preparing the table",
        };
        format!("{stage}, which could not be divided further")
    }
}

/// Returns the milliseconds for which machines were idle, by reason. An idle moment is blamed on the oldest running unit.
fn idle_time(spans: &[UnitSpan], machines: usize) -> BTreeMap<Limit<'_>, u64> {
    let ages =
        Vec::from_iter(BTreeSet::from_iter(spans.iter().flat_map(|span| [span.age_ms, idle_ms(span)])));
    let mut idle = BTreeMap::new();
    for (&end, &start) in ages.iter().zip(&ages[1..]) {
        let running = spans.iter().filter(|span| span.age_ms >= start && idle_ms(span) <= end);
        let busy = BTreeSet::from_iter(running.clone().map(|span| &span.worker)).len();
        let cause = running.max_by_key(|span| (Limit::of(span) == Limit::Network, span.age_ms));
        *idle.entry(cause.map_or(Limit::Waiting, Limit::of)).or_default() +=
            (start - end) * (machines - busy) as u64;
    }
    idle
}

/// Describes the use of a cluster that has `workers` now, and has run `others` too.
fn summarize(spans: &[UnitSpan], workers: usize, others: &[JobTiming]) -> Option<String> {
    let used = BTreeSet::from_iter(spans.iter().map(|span| &span.worker)).len();
    let machines = workers.max(used);
    let start = spans.iter().map(|span| span.age_ms).max()?;
    let end = spans.iter().map(idle_ms).min()?;
    let capacity = ((start - end) * machines as u64).max(1) as f64;
    let mut idle = idle_time(spans, machines);
    let idle_total: u64 = idle.values().sum();
    let busy_share = 1.0 - idle_total as f64 / capacity;

    let overlap = |job: &JobTiming| job.age_ms.min(start).saturating_sub(job.idle_ms().max(end));
    let taken: u64 =
        others.iter().map(|job| job.compute_ms.saturating_mul(overlap(job)) / job.duration_ms.max(1)).sum();
    if 2 * taken > idle_total {
        idle = BTreeMap::from([(Limit::OtherJobs, taken)]);
    }
    let spilled = spans.iter().filter(|span| span.bottleneck == Some(Bottleneck::Memory));
    let limit = match idle.into_iter().max_by_key(|(_, ms)| *ms) {
        _ if 4 * spilled.map(|span| span.duration_ms).sum::<u64>() > start - end => {
            "memory: rows were read from disk, which more machines or a larger --memory would avoid".into()
        }
        Some((limit, _)) if busy_share < SATURATED => limit.describe(),
        _ => "the number of machines: with more, it would finish sooner".into(),
    };
    Some(format!(
        "used {used} of {} for {}, {:.1} busy on average; limited by {limit}",
        counted(machines as u64, "machine"),
        elapsed(start - end),
        busy_share * machines as f64
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// Returns a span between two times, in seconds from the start of a job that began 100 s ago.
    fn unit(worker: usize, role: &str, start: u64, end: u64) -> UnitSpan {
        from_value(json!({
            "worker": format!("w{worker}"), "number": 0, "lane": 0, "role": role, "round": 0, "unit": null,
            "age_ms": (100 - start) * 1000, "duration_ms": (end - start) * 1000, "outcome": "succeeded",
        }))
        .unwrap()
    }

    #[test]
    fn progress_names_the_machines_that_are_busy_now() {
        let spans = Vec::from_iter((0..8).map(|worker| unit(worker, "predict", 0, 99 - worker as u64)));
        assert_eq!(busy_machines(&spans), ", on w0, w1, w2, w3");
        assert_eq!(busy_machines(&spans[4..]), ", waiting for a machine");
        let spans = Vec::from_iter((0..8).map(|worker| unit(worker, "predict", 0, 100)));
        assert_eq!(busy_machines(&spans), ", on w0, w1, w2 and 5 more");
    }

    #[test]
    fn the_summary_names_what_kept_most_machines_idle() {
        let limit = |spans: &[UnitSpan], others: &[JobTiming]| {
            summarize(spans, 4, others).unwrap().split_once("limited by ").unwrap().1.to_string()
        };
        let mut spans = Vec::from_iter((0..4).map(|worker| unit(worker, "prepare/0", 0, 20)));
        assert!(limit(&spans, &[]).starts_with("the number of machines"));

        spans.push(unit(0, "fit/0/0", 20, 100));
        assert_eq!(
            summarize(&spans, 5, &[]).unwrap(),
            "used 4 of 5 machines for 1 min 40 s, 1.6 busy on average; limited by fitting, which could not be divided further"
        );
        let other = json!({"id": Digest::of(b""), "age_ms": 80_000, "duration_ms": 80_000, "compute_ms": 200_000, "units": 9});
        assert!(limit(&spans, &[from_value(other).unwrap()]).starts_with("other jobs"));
        spans[4].bottleneck = Some(Bottleneck::Network);
        assert!(limit(&spans, &[]).starts_with("the network"));
        spans[4].bottleneck = Some(Bottleneck::Memory);
        assert!(limit(&spans, &[]).starts_with("memory"));
        spans[4] = unit(0, "fit/0/0", 90, 100);
        assert!(limit(&spans, &[]).starts_with("waiting"));
    }
}
