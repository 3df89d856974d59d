//! Decides the size of a pool from the history of its backlog. It performs no I/O and reads no clock.

use std::{collections::VecDeque, time::Duration};

use dml_net_protocol::view::BacklogView;

/// One step of scaling down removes the pool's size divided by this, and at least one worker.
const SCALE_DOWN_DIVISOR: u32 = 10;

/// The bounds of a pool, and the speed at which it changes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScalingOptions {
    /// The smallest number of workers.
    pub min: u32,
    /// The largest number of workers. It takes precedence over `min`.
    pub max: u32,
    /// Workers are added once work has waited for most of this time.
    pub scale_up_after: Duration,
    /// The time for which a worker must have been surplus before it is removed.
    pub scale_down_after: Duration,
    /// The time between two steps of scaling down.
    pub scale_down_every: Duration,
}

impl ScalingOptions {
    /// Creates options that add workers after 5 s, and remove them after 5 min in steps of 30 s.
    pub fn new(min: u32, max: u32) -> Self {
        Self {
            min,
            max,
            scale_up_after: Duration::from_secs(5),
            scale_down_after: Duration::from_secs(300),
            scale_down_every: Duration::from_secs(30),
        }
    }
}

/// The sizes that one reading of the backlog justifies.
#[derive(Debug)]
struct Sample {
    at: Duration,
    /// The size to grow to. Unless work waits, only online requests count.
    grow_to: u32,
    /// The size that the pool may shrink to.
    shrink_to: u32,
}

/// Sizes a pool: up at once to the demand that has lasted, and down in small steps to the recent peak.
///
/// The two delays correspond to the stabilization windows of Kubernetes' Horizontal Pod Autoscaler.
#[derive(Debug)]
pub struct ScalingPolicy {
    options: ScalingOptions,
    /// Oldest first.
    samples: VecDeque<Sample>,
    shrunk_at: Option<Duration>,
}

impl ScalingPolicy {
    /// Creates a policy without history, which therefore removes no worker for `scale_down_after`.
    pub fn new(options: ScalingOptions) -> Self {
        Self { options, samples: VecDeque::new(), shrunk_at: None }
    }

    /// Returns the size that a pool of `current` workers should have. Call it regularly, with a monotonic time, and with
    /// `None` if the backlog cannot be read.
    pub fn decide(&mut self, now: Duration, current: u32, backlog: Option<&BacklogView>) -> u32 {
        self.observe(now, backlog);
        let ScalingOptions { min, max, scale_up_after, scale_down_after, scale_down_every } = self.options;
        let lasting = self.lasting_demand(now, scale_up_after);
        let peak = self.window(now, scale_down_after).map(|sample| sample.shrink_to).max().unwrap_or(current);
        let is_step_due = self.shrunk_at.is_none_or(|at| now.saturating_sub(at) >= scale_down_every);
        let wanted = if lasting > current {
            lasting
        } else if peak < current && is_step_due {
            peak.max(current - (current / SCALE_DOWN_DIVISOR).max(1))
        } else {
            current
        };
        let size = wanted.max(min).min(max);
        if size < current {
            self.shrunk_at = Some(now);
        }
        size
    }

    /// Adds a reading to the history without deciding, for when the size of the pool is unknown.
    pub(super) fn observe(&mut self, now: Duration, backlog: Option<&BacklogView>) {
        let needed = |backlog: &BacklogView| u32::try_from(backlog.workers_needed).unwrap_or(u32::MAX);
        self.samples.push_back(Sample {
            at: now,
            grow_to: backlog.map_or(0, |backlog| match backlog.waiting {
                0 => needed(backlog).min(backlog.online_workers.ceil() as u32),
                _ => needed(backlog),
            }),
            // Work that went unseen may have needed every worker.
            shrink_to: backlog.filter(|backlog| backlog.is_complete).map_or(u32::MAX, needed),
        });
        let history = self.options.scale_up_after.max(self.options.scale_down_after);
        while self.samples.get(1).is_some_and(|next| now.saturating_sub(next.at) >= history) {
            self.samples.pop_front();
        }
    }

    /// Returns the size that waiting work justifies now, and has justified for most of the last `length` of time. The
    /// minimum would miss jobs with short rounds, because nothing waits at the end of a round.
    fn lasting_demand(&self, now: Duration, length: Duration) -> u32 {
        let mut sizes = Vec::from_iter(self.window(now, length).map(|sample| sample.grow_to));
        let Some(&latest) = sizes.last() else { return 0 };
        sizes.sort_unstable();
        sizes[(sizes.len() - 1) / 2].min(latest)
    }

    /// Returns the samples that cover the last `length` of time, or none if the history is shorter.
    fn window(&self, now: Duration, length: Duration) -> impl Iterator<Item = &Sample> {
        let first = self.samples.iter().rposition(|sample| now.saturating_sub(sample.at) >= length);
        self.samples.range(first.unwrap_or(self.samples.len())..)
    }
}
