//! Finds the values of covariates at which a series is always 0, such as the flag of a closed day.

use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use crate::forecast::panel::{Panel, Series};

/// The logarithm of the greatest probability with which a level's zeros may have arisen by chance.
const MAX_LOG_CHANCE: f64 = -7.0;

/// One closed step in this many may have another value than 0, and one series in this many may stay open.
const CASES_PER_EXCEPTION: usize = 20;

/// One value of a covariate.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Level {
    pub(super) covariate: usize,
    pub(super) value: f32,
}

impl Level {
    pub(super) fn is_in(self, known: &[f32]) -> bool {
        known.get(self.covariate) == Some(&self.value)
    }
}

#[derive(Clone, Copy)]
enum Evidence {
    /// The series has no value at the level.
    Unseen,
    Open,
    /// It is 0 there. This is the logarithm of the probability of that, given its zeros at other steps.
    Zeros(f64),
}

/// Returns the levels that close each series. One whose own history says too little follows the others.
pub(super) fn find(panel: &Panel, levels: &[Level], cutoff: i64) -> Vec<Vec<Level>> {
    let mut closures = vec![Vec::new(); panel.series.len()];
    for level in levels {
        let all: Vec<Evidence> =
            panel.series.par_iter().map(|series| examine(series, *level, cutoff)).collect();
        let chances = Vec::from_iter(all.iter().filter_map(|evidence| match evidence {
            Evidence::Zeros(chance) => Some(*chance),
            Evidence::Unseen | Evidence::Open => None,
        }));
        let open = all.iter().filter(|evidence| matches!(evidence, Evidence::Open)).count();
        let closes_all =
            open * CASES_PER_EXCEPTION <= chances.len() && chances.iter().sum::<f64>() < MAX_LOG_CHANCE;
        for (closed, evidence) in closures.iter_mut().zip(all) {
            let is_closed = match evidence {
                Evidence::Unseen => closes_all,
                Evidence::Open => false,
                Evidence::Zeros(chance) => closes_all || chance < MAX_LOG_CHANCE,
            };
            closed.extend(is_closed.then_some(*level));
        }
    }
    closures
}

fn examine(series: &Series, level: Level, cutoff: i64) -> Evidence {
    // The numbers of values and of zeros, at other steps and at the level.
    let mut counts = [[0_usize; 2]; 2];
    for step in (series.start..=cutoff.min(series.end())).filter(|step| !series.value(*step).is_nan()) {
        let [values, zeros] = &mut counts[usize::from(level.is_in(series.known_at(step)))];
        *values += 1;
        *zeros += usize::from(series.value(step) == 0.0);
    }
    let [[others, other_zeros], [values, zeros]] = counts;
    match values {
        0 => Evidence::Unseen,
        _ if (values - zeros) * CASES_PER_EXCEPTION > values => Evidence::Open,
        _ if others == other_zeros => Evidence::Zeros(0.0),
        _ => Evidence::Zeros(zeros as f64 * libm::log((other_zeros + 1) as f64 / (others + 2) as f64)),
    }
}
