//! Successive halving: after each rung, the best fraction of the trials continues with a proportionally
//! larger training budget.

use std::ops::Range;

use dml_core::{StudySpec, sort::SharedSort};

use super::{History, Trial, by_score};

/// Returns the number of rungs (study rounds) for `trials` trials whose fits have at least `fit_rounds`
/// rounds.
///
/// The last rung trains in full, and each earlier rung has `1 / reduction` of the next one's budget. Rungs
/// are added while there are enough trials and the budgets still differ.
pub fn rungs(trials: u32, reduction: u32, fit_rounds: u32) -> u32 {
    let reduction = u64::from(reduction.max(2));
    let trials = u64::from(trials);
    let fit_rounds = u64::from(fit_rounds);
    let mut rungs = 1;
    let mut divisor = reduction;
    while divisor <= trials && fit_rounds.div_ceil(divisor) < fit_rounds.div_ceil(divisor / reduction) {
        rungs += 1;
        divisor *= reduction;
    }
    rungs
}

/// Returns the number of rounds that a fit has completed after the given study round.
pub(crate) fn fit_budget(spec: &StudySpec, round: u32, fit_rounds: u32) -> u32 {
    let rungs_left = spec.search.rounds.saturating_sub(round + 1);
    let divisor = u64::from(spec.reduction.max(2)).saturating_pow(rungs_left);
    (u64::from(fit_rounds).div_ceil(divisor)).max(1) as u32
}

/// Returns a work unit's trial numbers for a round. `share` maps the number of trials in the rung to the
/// unit's range.
pub(crate) fn rung_trials(
    spec: &StudySpec,
    round: u32,
    history: &History,
    share: impl Fn(usize) -> Range<usize>,
) -> Vec<u32> {
    let mut numbers: Vec<u32> = if round == 0 {
        (0..spec.trials).collect()
    } else {
        let divisor = u64::from(spec.reduction.max(2)).saturating_pow(round);
        let count = u64::from(spec.trials).div_ceil(divisor) as usize;
        // Trials that reached this rung are ranked by score alone, so a fit that finished early gets no
        // advantage.
        let reached_rung = |trial: &&Trial| trial.rounds >= fit_budget(spec, round - 1, trial.of_rounds);
        let trials = history.trials.iter().filter(|trial| trial.score.is_some());
        let mut ranked: Vec<&Trial> = trials.filter(reached_rung).collect();
        ranked.shared_sort_by(|a, b| by_score(&spec.metric, a, b));
        ranked.into_iter().take(count).map(|trial| trial.number).collect()
    };
    numbers.sort_unstable();
    let share = share(numbers.len());
    numbers.drain(share).collect()
}
