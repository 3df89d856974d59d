//! Measures how fast the worker computes now, which includes its cores, CPU quotas, power saving and other programs.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use dml_compute::speed::{PROBE_OPERATIONS, run_probe};
use rayon::prelude::*;

/// The probes per thread between two looks at the clock, and the most such batches in a measurement. A CPU quota is enforced
/// only every few milliseconds, so a shorter one could miss it.
const BATCH_PROBES: usize = 4;
const MAX_BATCHES: usize = 12;

/// The time after which a measurement ends early.
const MAX_DURATION: Duration = Duration::from_millis(200);

/// The time between two measurements, as a multiple of the first one's duration, and at least.
const INTERVAL_FACTOR: u32 = 150;
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// A measurement within this factor of the previous speed is averaged with it. Any other replaces it.
const NOISE_FACTOR: f64 = 1.6;

/// A worker's recent speed, in millions of operations per second.
#[derive(Default)]
pub(super) struct Speedometer {
    /// 0 before the first measurement.
    speed: AtomicU32,
    next_measurement: Mutex<Option<Instant>>,
}

impl Speedometer {
    pub(super) fn latest(&self) -> u32 {
        self.speed.load(Ordering::Relaxed)
    }

    pub(super) fn is_due(&self) -> bool {
        self.next_measurement
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_none_or(|at| Instant::now() >= at)
    }

    /// Measures the speed of the current thread pool.
    pub(super) fn measure(&self) {
        let batch = BATCH_PROBES * rayon::current_num_threads();
        let started = Instant::now();
        let mut probes = 0;
        while probes < MAX_BATCHES * batch && started.elapsed() < MAX_DURATION {
            (0..batch).into_par_iter().with_max_len(1).for_each(|_| run_probe());
            probes += batch;
        }
        let elapsed = started.elapsed().max(Duration::from_micros(1));
        *self.next_measurement.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Instant::now() + MIN_INTERVAL.max(INTERVAL_FACTOR * elapsed));

        let measured = (probes as u64 * PROBE_OPERATIONS) as f64 / elapsed.as_micros() as f64;
        let previous = f64::from(self.latest());
        let is_noise = (previous / NOISE_FACTOR..previous * NOISE_FACTOR).contains(&measured);
        let speed = (if is_noise { previous.midpoint(measured) } else { measured } as u32).max(1);
        self.speed.store(speed, Ordering::Relaxed);
    }
}
