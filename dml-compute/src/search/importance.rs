//! Hyperparameter importance: the share of the variation in trial scores that each hyperparameter explains.

use std::collections::{BTreeMap, BTreeSet};

use dml_compute_learners::linear_models::symmetric::dot;
use dml_core::{Dimension, Strategy, StudySpec, sort::SharedSort};

use super::{Trial, space};

/// Number of groups into which a range is divided.
const GROUPS: usize = 5;

/// Minimum number of completed trials for a meaningful estimate.
const MIN_TRIALS: usize = 10;

/// A vector with at most this squared length outside the basis adds nothing but rounding errors.
const MIN_SQUARED_LENGTH: f64 = 1e-9;

/// Shown wherever importance is.
#[doc(hidden)]
pub const IMPORTANCE_CAVEAT: &str = "Importance is rough with fewer than 100 complete trials per algorithm.";

/// The effect of one hyperparameter on the scores.
struct Effect<'a> {
    name: &'a str,
    /// The group of each trial.
    groups: Vec<usize>,
    share: f64,
}

/// Returns the importance of each hyperparameter, from 0 to 1, keyed by `algorithm.hyperparameter` if the
/// study has several spaces.
///
/// Importance is η² of the score ranks across groups of the hyperparameter's values (Kruskal and Wallis 1952;
/// Tomczak and Tomczak 2014, "The need to report effect size estimates revisited"). Interactions are ignored.
/// With TPE, variation that several hyperparameters explain counts only for the most important of them.
/// Spaces with too few completed trials are omitted.
pub fn importance(spec: &StudySpec, trials: &[Trial]) -> BTreeMap<String, f64> {
    let mut importances = BTreeMap::new();
    for (space_index, space) in spec.spaces.iter().enumerate() {
        let is_complete =
            |trial: &&Trial| trial.space as usize == space_index && trial.rounds == trial.of_rounds;
        let scored: Vec<(&Trial, f64)> =
            trials.iter().filter(is_complete).filter_map(|trial| Some((trial, trial.score?))).collect();
        if scored.len() < MIN_TRIALS {
            continue;
        }
        let ranks = ranks(&scored.iter().map(|(_, score)| *score).collect::<Vec<_>>());
        let mut effects = Vec::new();
        for (name, dimension) in &space.dimensions {
            let coordinates: Vec<f64> =
                scored.iter().map(|(trial, _)| space::encode(dimension, trial.params.0.get(name))).collect();
            let groups = groups(dimension, &coordinates);
            effects.push(Effect { name, share: eta_squared(&groups, &ranks), groups });
        }
        // The other strategies choose each value independently of the scores.
        if spec.strategy == Strategy::Tpe {
            count_shared_variation_once(&mut effects, &ranks);
        }
        for Effect { name, share, .. } in effects {
            let key = if spec.spaces.len() == 1 { name.into() } else { format!("{}.{name}", space.kind) };
            importances.insert(key, share);
        }
    }
    importances
}

/// Limits each share to what its hyperparameter adds to the more important ones, by sequential sums of squares.
///
/// TPE narrows all hyperparameters at once as the scores improve. On its own, even one without any effect therefore
/// tells good trials from bad ones. The largest share stays as it is.
fn count_shared_variation_once(effects: &mut [Effect], ranks: &[f64]) {
    effects.shared_sort_by(|a, b| b.share.total_cmp(&a.share));
    let n = ranks.len();
    // An orthonormal basis of what is accounted for: the mean, and the groups so far.
    let mut basis = vec![vec![1.0 / (n as f64).sqrt(); n]];
    let mut residual = ranks.to_vec();
    remove_projection(&mut residual, &basis);
    let total = dot(&residual, &residual);
    for (place, effect) in effects.iter_mut().take_while(|effect| effect.share > 0.0).enumerate() {
        let known = basis.len();
        let unexplained_before = dot(&residual, &residual);
        extend_basis(&mut basis, &effect.groups);
        remove_projection(&mut residual, &basis[known..]);
        let unexplained = dot(&residual, &residual);
        let degrees_of_freedom = n.saturating_sub(basis.len());
        if degrees_of_freedom == 0 {
            effect.share = 0.0;
        } else if place > 0 {
            // Each new direction also explains some noise, which is subtracted.
            let by_chance = (basis.len() - known) as f64 * unexplained / degrees_of_freedom as f64;
            let added = (unexplained_before - unexplained - by_chance) / total;
            effect.share = added.clamp(0.0, effect.share);
        }
    }
}

/// Extends an orthonormal basis by the modified Gram–Schmidt process, with a vector per group that is 1 for its trials.
fn extend_basis(basis: &mut Vec<Vec<f64>>, groups: &[usize]) {
    for group in BTreeSet::from_iter(groups) {
        let mut indicator: Vec<f64> = groups.iter().map(|other| f64::from(other == group)).collect();
        remove_projection(&mut indicator, basis);
        let squared_length = dot(&indicator, &indicator);
        if squared_length > MIN_SQUARED_LENGTH {
            basis.push(indicator.iter().map(|x| x / squared_length.sqrt()).collect());
        }
    }
}

fn remove_projection(vector: &mut [f64], basis: &[Vec<f64>]) {
    for direction in basis {
        let length = dot(vector, direction);
        vector.iter_mut().zip(direction).for_each(|(x, unit)| *x -= length * unit);
    }
}

/// Returns 1-based ranks. Ties get their mean rank.
fn ranks(values: &[f64]) -> Vec<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|a, b| values[*a].total_cmp(&values[*b]));
    let mut ranks = vec![0.0; values.len()];
    let mut below = 0.0;
    for ties in order.chunk_by(|a, b| values[*a] == values[*b]) {
        ties.iter().for_each(|position| ranks[*position] = below + (ties.len() as f64 + 1.0) / 2.0);
        below += ties.len() as f64;
    }
    ranks
}

/// Returns each trial's group: its value if the dimension has few values, otherwise its quantile bin.
fn groups(dimension: &Dimension, coordinates: &[f64]) -> Vec<usize> {
    match space::cardinality(dimension) {
        Some(values) if values <= GROUPS as u64 => {
            coordinates.iter().map(|position| (position * values as f64) as usize).collect()
        }
        _ => ranks(coordinates)
            .into_iter()
            .map(|rank| ((rank - 1.0) * GROUPS as f64 / coordinates.len() as f64) as usize)
            .collect(),
    }
}

fn eta_squared(groups: &[usize], ranks: &[f64]) -> f64 {
    let n = ranks.len() as f64;
    let mut sums: BTreeMap<usize, (f64, f64)> = BTreeMap::new();
    for (group, rank) in groups.iter().zip(ranks) {
        let (sum, count) = sums.entry(*group).or_default();
        *sum += rank;
        *count += 1.0;
    }
    let k = sums.len() as f64;
    let mean = (n + 1.0) / 2.0;
    let variance = ranks.iter().map(|rank| (rank - mean) * (rank - mean)).sum::<f64>() / (n - 1.0);
    if variance == 0.0 || n <= k {
        return 0.0;
    }
    let between = sums.values().map(|(sum, count)| count * (sum / count - mean).powi(2)).sum::<f64>();
    let h = between / variance;
    ((h - k + 1.0) / (n - k)).clamp(0.0, 1.0)
}
