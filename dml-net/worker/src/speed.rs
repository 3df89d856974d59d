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

/// The probes per thread in a measurement. A few milliseconds exceed the burst that a CPU quota allows.
const PROBES_PER_THREAD: usize = 8;

/// The time between two measurements, as a multiple of the first one's duration, and at least.
const INTERVAL_FACTOR: u32 = 150;
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// A measurement within this factor of the previous speed is averaged with it. Any other replaces it.
const NOISE_FACTOR: f64 = 2.0;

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

    /// Returns the speed, after measuring it on the current thread pool if that is due.
    pub(super) fn current(&self) -> u32 {
        if !self.is_due() {
            return self.latest();
        }
        let probes = PROBES_PER_THREAD * rayon::current_num_threads();
        let started = Instant::now();
        (0..probes).into_par_iter().with_max_len(1).for_each(|_| run_probe());
        let elapsed = started.elapsed().max(Duration::from_micros(1));
        *self.next_measurement.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Instant::now() + MIN_INTERVAL.max(INTERVAL_FACTOR * elapsed));

        let measured = (probes as u64 * PROBE_OPERATIONS) as f64 / elapsed.as_micros() as f64;
        let previous = f64::from(self.latest());
        let is_noise = (previous / NOISE_FACTOR..previous * NOISE_FACTOR).contains(&measured);
        let speed = (if is_noise { previous.midpoint(measured) } else { measured } as u32).max(1);
        self.speed.store(speed, Ordering::Relaxed);
        speed
    }
}
